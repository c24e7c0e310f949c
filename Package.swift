// swift-tools-version: 6.1
import PackageDescription

let nio: [Target.Dependency] = [
    .product(name: "NIOCore", package: "swift-nio"),
    .product(name: "NIOPosix", package: "swift-nio"),
]

let deque: Target.Dependency = .product(name: "DequeModule", package: "swift-collections")
let orderedCollections: Target.Dependency = .product(name: "OrderedCollections", package: "swift-collections")

/// Statically links the Swift standard library, Foundation and their dependencies.
let staticRuntime = [
    "-static-stdlib", "-lFoundation", "-lFoundationInternationalization", "-lFoundationEssentials", "-lCoreFoundation",
    "-l_FoundationICU", "-l_FoundationCShims", "-l_FoundationCollections", "-ldispatch", "-lBlocksRuntime",
]

/// Sends the program's calls of `open` through `CDispatchFix`. This needs a statically linked libdispatch.
let dispatchFix = ["-Xlinker", "--wrap=open"]

/// Without optimization, Swift 6.3 can free the frame of a `_read` accessor, and then release a field of the yielded
/// value. This disables the compiler pass that causes it. Every target with such accessors needs it.
let safeReadAccessors: [SwiftSetting] = [
    .unsafeFlags(["-Xfrontend", "-disable-large-loadable-types-reg2mem"], .when(configuration: .debug))
]

/// Compiles the code of a test target without optimization, even in a release build. The modules under test are still
/// optimized. Use it for tests that take longer to optimize than to run.
let quickToCompile: [SwiftSetting] = [.unsafeFlags(["-Onone", "-Xfrontend", "-disable-large-loadable-types-reg2mem"])]

/// Lets other targets inline and specialize the functions of a target. Swift's normal cross-module optimization covers
/// only `public` declarations, and ours are `package`. See Decisions/InliningModel.md.
let inlinableEverywhere: [SwiftSetting] = [.unsafeFlags(["-enable-cmo-everything"], .when(configuration: .release))]

let package = Package(
    name: "roost",
    products: [
        .executable(name: "roost", targets: ["roost"]),
        .library(name: "RoostClient", targets: ["RoostClient"]),
    ],
    dependencies: [
        .package(url: "https://github.com/apple/swift-nio", exact: "2.101.2"),
        .package(url: "https://github.com/apple/swift-nio-ssl", exact: "2.37.6"),
        .package(
            url: "https://github.com/hummingbird-project/hummingbird", exact: "2.28.1", traits: ["FullFoundation"]),
        .package(url: "https://github.com/apple/swift-collections", exact: "1.6.0"),
        .package(url: "https://github.com/jpsim/Yams", exact: "6.2.2"),
        .package(url: "https://github.com/apple/swift-argument-parser", exact: "1.8.2"),
        .package(url: "https://github.com/HdrHistogram/hdrhistogram-swift", exact: "0.2.0"),
        .package(url: "https://github.com/apple/swift-log", exact: "1.16.2"),
        .package(url: "https://github.com/swift-server/swift-service-lifecycle", exact: "2.13.0"),
    ],
    targets: [
        .systemLibrary(name: "CNanomsg", pkgConfig: "nanomsg", providers: [.apt(["libnanomsg-dev"])]),
        .systemLibrary(name: "COpenSSL", pkgConfig: "libcrypto", providers: [.apt(["libssl-dev"])]),
        .systemLibrary(name: "CZlib", pkgConfig: "zlib", providers: [.apt(["zlib1g-dev"])]),
        .systemLibrary(name: "CSQLite", pkgConfig: "sqlite3", providers: [.apt(["libsqlite3-dev"])]),
        .systemLibrary(name: "CUring", pkgConfig: "liburing", providers: [.apt(["liburing-dev"])]),
        .systemLibrary(name: "CMalloc", pkgConfig: "jemalloc", providers: [.apt(["libjemalloc-dev"])]),
        .systemLibrary(name: "CChecksum"),
        .systemLibrary(name: "CEpoll"),
        .systemLibrary(name: "CSandbox"),
        .target(name: "CMallocOptions"),
        .target(name: "CDispatchFix"),

        // The core modules contain the logic and perform no I/O.
        .target(name: "Model", dependencies: ["COpenSSL"], swiftSettings: inlinableEverywhere),
        .target(name: "JSON"),
        .target(name: "WebSocket", dependencies: ["COpenSSL", "CZlib"]),
        .target(name: "Journal", dependencies: ["CChecksum", "Model", deque, orderedCollections]),
        .target(name: "Clustering", dependencies: ["Model", deque], swiftSettings: safeReadAccessors),
        .target(name: "Broker", dependencies: ["JSON", "Model", deque], swiftSettings: safeReadAccessors),
        .target(name: "Dialects", dependencies: ["Broker", "JSON", "Model", deque]),

        // The Swift client, which the `roost` command also uses. Other packages depend on it, so neither it nor its
        // dependencies may use unsafe flags.
        .target(
            name: "RoostClient",
            dependencies: nio + [
                "JSON", "WebSocket",
                .product(name: "NIOTLS", package: "swift-nio"),
                .product(name: "NIOSSL", package: "swift-nio-ssl"),
            ]),

        // The files that a node serves: its web pages, the OpenAPI document and the JavaScript client.
        .target(name: "Assets", exclude: ["chat", "console", "openapi.json"]),

        // Runs the core modules and performs all of a node's I/O.
        .target(
            name: "Runtime",
            dependencies: nio + [
                "Assets", "Broker", "CEpoll", "Clustering", "CMalloc", "CMallocOptions", "CNanomsg", "COpenSSL",
                "CSandbox", "CSQLite", "CUring", "CZlib", "Dialects", "JSON", "Journal", "Model", "WebSocket", deque,
                .product(name: "NIOSSL", package: "swift-nio-ssl"),
                .product(name: "NIOHTTP1", package: "swift-nio"),
                .product(name: "Hummingbird", package: "hummingbird"),
                .product(name: "Yams", package: "Yams"),
                .product(name: "Logging", package: "swift-log"),
                .product(name: "UnixSignals", package: "swift-service-lifecycle"),
            ]
        ),
        .executableTarget(
            name: "roost",
            dependencies: nio + [
                "CDispatchFix", "CEpoll", "CSQLite", "JSON", "Model", "RoostClient", "Runtime", "WebSocket",
                .product(name: "Histogram", package: "hdrhistogram-swift"),
                .product(name: "NIOHTTP1", package: "swift-nio"),
                .product(name: "ArgumentParser", package: "swift-argument-parser"),
            ],
            // Link the Swift runtime statically, so that there is only one file to deploy. The flags apply only to this
            // target, because the test runner comes from the same build and needs the shared libraries.
            linkerSettings: [.unsafeFlags(staticRuntime + dispatchFix, .when(platforms: [.linux]))]
        ),

        // Tests, fastest first; the simulator runs whole clusters in one process under a virtual clock.
        .testTarget(name: "ModelTests", dependencies: ["Model"]),
        .testTarget(name: "JSONTests", dependencies: ["JSON", "Model"]),
        .testTarget(
            name: "WebSocketTests", dependencies: ["CZlib", "Model", "WebSocket"], swiftSettings: quickToCompile),
        .testTarget(name: "RoostClientTests", dependencies: ["JSON", "Model", "RoostClient"]),
        .target(
            name: "Simulator", dependencies: ["Broker", "Clustering", "Dialects", "JSON", "Journal", "Model"],
            path: "Tests/Simulator"),
        .testTarget(
            name: "JournalTests", dependencies: ["Journal", "Model", "Runtime", "Simulator"],
            swiftSettings: quickToCompile),
        .testTarget(name: "ClusteringTests", dependencies: ["Clustering", "Journal", "Model"]),
        .testTarget(name: "BrokerTests", dependencies: ["Broker", "JSON", "Model"]),
        .testTarget(
            name: "DialectsTests", dependencies: ["Broker", "Dialects", "JSON", "Model"], swiftSettings: quickToCompile),
        .testTarget(name: "SimulationTests", dependencies: ["Model", "Simulator"]),
        .testTarget(
            name: "RuntimeTests",
            dependencies: nio + [
                "Broker", "Clustering", "CNanomsg", "COpenSSL", "Dialects", "JSON", "Journal", "Model", "Runtime",
                "Simulator", "WebSocket", .product(name: "NIOEmbedded", package: "swift-nio"),
                .product(name: "Logging", package: "swift-log"),
            ], swiftSettings: quickToCompile),
    ],
    swiftLanguageModes: [.v6]
)

// SwiftPM recompiles a target only if the module of a direct dependency changes. But a target's code also depends on
// the layout of types in its indirect dependencies, so an incremental build could produce a program that crashes. To
// prevent this, make our own modules direct dependencies. Each target must be listed after its dependencies.
for target in package.targets {
    let direct = names(in: target.dependencies)
    let indirect = package.targets.filter { direct.contains($0.name) }.flatMap { names(in: $0.dependencies) }
    for module in package.targets where module.type == .regular && indirect.contains(module.name) {
        if !direct.contains(module.name) { target.dependencies.append(.byName(name: module.name)) }
    }
}

/// The names of the dependencies that are targets of this package.
func names(in dependencies: [Target.Dependency]) -> [String] {
    dependencies.compactMap { if case .byNameItem(let name, _) = $0 { name } else { nil } }
}
