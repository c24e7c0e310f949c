/// The JavaScript client, embedded in the executable so that browsers can import it from any node.
package enum JavaScriptClient {
    /// The source files and the URL paths that serve them.
    package static let files: [(path: String, content: [UInt8])] = [
        ("/roost.js", PackageResources.roost_js),
        ("/roost/addresses.js", PackageResources.addresses_js),
        ("/roost/error.js", PackageResources.error_js),
        ("/roost/follower.js", PackageResources.follower_js),
        ("/roost/limits.js", PackageResources.limits_js),
        ("/roost/machine.js", PackageResources.machine_js),
        ("/roost/outbox.js", PackageResources.outbox_js),
        ("/roost/presence.js", PackageResources.presence_js),
        ("/roost/subscriptions.js", PackageResources.subscriptions_js),
    ]
}
