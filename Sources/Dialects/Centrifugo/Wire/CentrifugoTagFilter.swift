import Broker

/// Converts a Centrifugo tag filter (`FilterNode`) to a filter on message headers.
struct CentrifugoTagFilter {
    private var nodeCount = 0

    /// The maximum number of conditions (`FilterNode`s) in a filter, and how deeply they may be nested.
    private static let nodeLimit = 64
    private static let depthLimit = 8

    static func condition(_ root: CentrifugoReader) throws(Refusal) -> HeaderCondition {
        var filter = CentrifugoTagFilter()
        return try filter.condition(root, depth: 1)
    }

    private mutating func condition(_ node: CentrifugoReader, depth: Int) throws(Refusal) -> HeaderCondition {
        nodeCount += 1
        guard nodeCount <= Self.nodeLimit, depth <= Self.depthLimit else {
            throw .invalidMessage("a filter may have at most \(Self.nodeLimit) nodes and \(Self.depthLimit) levels")
        }
        let children = try node.messages("nodes", 6) { (child) throws(Refusal) -> HeaderCondition in
            try condition(child, depth: depth + 1)
        }
        switch (try node.text("op", 1), children.count) {
        case ("", 0): return try Self.comparison(node)
        case ("and", 1...): return .all(children)
        case ("or", 1...): return .any(children)
        case ("not", 1): return .not(children[0])
        default: throw .invalidMessage("\"op\" must be \"and\" or \"or\" with \"nodes\", or \"not\" with one node")
        }
    }

    private static func comparison(_ node: CentrifugoReader) throws(Refusal) -> HeaderCondition {
        let (name, value) = (try node.text("cmp", 3), try node.text("val", 4))
        func number() throws(Refusal) -> Double {
            guard let number = Double(value), number.isFinite else {
                throw .invalidMessage("\"val\" must be a number for \"\(name)\"")
            }
            return number
        }
        let test: HeaderCondition.Test =
            switch name {
            case "eq", "neq": .isOneOf(HeaderCondition.Candidates([Array(value.utf8)]))
            case "in", "nin": .isOneOf(HeaderCondition.Candidates(try node.texts("vals", 5).map { Array($0.utf8) }))
            case "ex", "nex": .exists
            case "sw": .starts(with: Array(value.utf8))
            case "ew": .ends(with: Array(value.utf8))
            case "ct": .contains(Array(value.utf8))
            case "gt": .isWithin(try number().nextUp...Double.infinity)
            case "gte": .isWithin(try number()...Double.infinity)
            case "lt": .isWithin(try (-Double.infinity)...number().nextDown)
            case "lte": .isWithin(try (-Double.infinity)...number())
            default: throw .invalidMessage("\"cmp\" must be eq, neq, in, nin, ex, nex, sw, ew, ct, gt, gte, lt or lte")
            }
        let condition = HeaderCondition.header(try node.text("key", 2), test)
        return ["neq", "nin", "nex"].contains(name) ? .not(condition) : condition
    }
}
