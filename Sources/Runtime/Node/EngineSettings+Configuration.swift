import Journal
import Model

extension EngineSettings {
    /// Builds the engine's settings from the configuration. Also creates the data directory if it is missing. If no
    /// cluster key is configured, reads the key from that directory, or generates one there.
    init(_ configuration: NodeConfiguration) throws {
        let directory = configuration.dataDirectory
        do { try DurableFile.makeDirectory(directory) } catch {
            throw NodeFailure("the data directory \(directory) cannot be created: \(error)")
        }
        let fronts = [configuration.listen] + (configuration.tlsListen.map { [$0] } ?? [])
        self.init(
            directory: directory, name: configuration.nodeName, cluster: configuration.cluster,
            keys: try ClusterKeyFile.load(configuration), gossip: configuration.gossip, bus: configuration.bus,
            advertisedGossip: configuration.advertised(configuration.gossip),
            advertisedBus: configuration.advertised(configuration.bus),
            advertisedFronts: fronts.filter { $0.port != 0 }.map(configuration.advertised), join: configuration.join,
            loops: configuration.loops, messageLimit: configuration.limits.messageBytes,
            replicas: configuration.replicas)
        versions = configuration.wireVersions
        log.nameHold = configuration.nameHold
        if let shares = configuration.memoryShares {
            (sequencer.rows, sequencer.deletedNameBytes) = (shares.rows, shares.deletedNameBytes)
            sequencer.allowanceBytes = shares.allowanceBytes
            logThread.indexBytes = shares.indexBytes
            (log.ringsBytes, log.segmentBytes) = (shares.ringsBytes, shares.segmentBytes)
            backlogBytes = shares.backlogBytes
            unsyncedBytes = shares.unsyncedBytes
            logThread.backlogLimit = shares.backlogBytes
            (sequencer.capacity, log.recentLimit) = (shares.messageIDs, shares.messageIDs)
            queries.memory = 2 * shares.queryBytes
            queries.memoryPerUser = shares.queryBytes
            queries.memoryPerQuery = min(queries.memoryPerQuery, shares.queryBytes)
        }
        logThread.headroomPercent = configuration.limits.diskHeadroomPercent
        logThread.scrubRate = configuration.scrubBytesPerSecond
        logThread.scrubInterval = configuration.scrubInterval
        queries.time = configuration.limits.queryTime
        queries.rows = configuration.limits.queryRows
        queries.bytes = configuration.limits.queryBytes
        queries.queries = configuration.limits.queries
    }
}
