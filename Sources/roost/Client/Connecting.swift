import RoostClient

/// Decides how long a command keeps trying to connect.
enum RetryPolicy {
    /// Stop whenever no node is reachable, even after an earlier successful connection.
    case untilUnreachable
    /// Stop if no node is reachable at the start. After one successful connection, retry forever.
    case untilConnected
}

/// Creates a client, calls `work` with it, and then closes the client.
///
/// The client library retries forever, which is right for applications. But a command must fail if no node is
/// reachable, so this function throws when `retryPolicy` says to stop.
func withClient<Result: Sendable>(
    _ addresses: [ServerAddress], token: String?, _ retryPolicy: RetryPolicy = .untilUnreachable,
    _ work: @escaping @Sendable (RoostClient) async throws -> Result
) async throws(CommandFailure) -> Result {
    let roost = try makeClient(addresses, token: token)
    let notices = roost.notices
    do {
        let result = try await withThrowingTaskGroup(of: Result?.self) { group in
            group.addTask { try await work(roost) }
            group.addTask {
                try await watch(notices, addresses, retryPolicy)
                return nil
            }
            while let ended = try await group.next() {
                guard let result = ended else { continue }
                group.cancelAll()
                return result
            }
            throw CommandFailure.broken("the client ended by itself")
        }
        await roost.close()
        return result
    } catch let failure as CommandFailure {
        throw failure
    } catch let error as RoostError where error.code == .disconnected {
        throw .unreachable(error.message)
    } catch let error as RoostError {
        throw .refused(code: error.code.rawValue, message: error.message)
    } catch {
        throw .broken("\(error)")
    }
}

private func makeClient(_ addresses: [ServerAddress], token: String?) throws(CommandFailure) -> RoostClient {
    var options = RoostClient.Options()
    options.token = token.map(Token.fixed)
    options.discoversNodes = false
    options.outboxLimit = .max  // each command limits its own pending messages
    if let secure = addresses.first(where: \.isSecure) {
        options.trustedAuthorities = secure.authorities
        do throws(ConnectFailure) {
            try secure.authorities.validate()
        } catch {
            throw CommandFailure(error, at: secure)
        }
    }
    do throws(RoostError) {
        return try RoostClient(nodes: addresses.map(\.description), options: options)
    } catch {
        throw .configuration(error.message)
    }
}

/// Reports lost connections to the user. Throws when the retry policy says to stop.
private func watch(
    _ notices: AsyncStream<Notice>, _ addresses: [ServerAddress], _ retryPolicy: RetryPolicy
) async throws(CommandFailure) {
    var failures = 0
    var wasConnected = false
    for await notice in notices {
        switch notice {
        case .state(.connected):
            failures = 0
            wasConnected = true
        case .disconnected(let end):
            let address = addresses.first { end.isOf($0) }?.description ?? end.address
            let isForever = wasConnected && retryPolicy == .untilConnected
            if end.node != nil {
                if isForever { writeError("roost: \(address) closed the connection; connecting again") }
                continue
            }
            failures += 1
            let reason = "\(address): \(advice(end.reason))"
            if isForever {
                writeError("roost: \(reason)")
            } else if failures >= addresses.count, end.retryIn != nil {
                throw .unreachable(reason)
            }
        case .state, .gap, .expiring, .error: break
        }
    }
}

extension Disconnection {
    /// Whether the client was connected to the address `other`.
    fileprivate func isOf(_ other: ServerAddress) -> Bool {
        (try? NodeURL(other.description)).map { "\($0)" == address } ?? false
    }
}

extension ServerAddress {
    /// The trusted certificate authorities.
    var authorities: TrustedAuthorities { authorityFile.map(TrustedAuthorities.file) ?? .system }
}

extension CommandFailure {
    /// Describes why connecting to a node failed.
    init(_ failure: ConnectFailure, at address: ServerAddress) {
        if case .authoritiesUnreadable = failure {
            self = .configuration("\(failure)")
        } else {
            self = .unreachable("\(address): \(advice("\(failure)"))")
        }
    }
}

/// Adds troubleshooting advice to a failure reason.
private func advice(_ reason: String) -> String {
    guard reason == "\(ConnectFailure.certificateNotTrusted)" else { return reason }
    return "\(reason); set its CA with --ca-file or ROOST_CA_FILE"
}
