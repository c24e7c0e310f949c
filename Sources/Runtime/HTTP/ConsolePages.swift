/// The files of the web console, which are built into the program.
enum ConsolePages {
    /// The files with the paths under which they are served.
    static let files: [(path: String, type: String, content: [UInt8])] =
        [
            ("/console", "text/html; charset=utf-8", PackageResources.console_html),
            ("/console/console.css", "text/css; charset=utf-8", PackageResources.console_css),
        ] + scripts.map { ("/console/\($0.name)", "text/javascript; charset=utf-8", $0.content) }

    private static let scripts: [(name: String, content: [UInt8])] = [
        ("audit.js", PackageResources.audit_js),
        ("backup.js", PackageResources.backup_js),
        ("catalogue.js", PackageResources.catalogue_js),
        ("chart.js", PackageResources.chart_js),
        ("cluster.js", PackageResources.cluster_js),
        ("connections.js", PackageResources.connections_js),
        ("console.js", PackageResources.console_js),
        ("elements.js", PackageResources.elements_js),
        ("figures.js", PackageResources.figures_js),
        ("format.js", PackageResources.format_js),
        ("groups.js", PackageResources.groups_js),
        ("history.js", PackageResources.history_js),
        ("hour.js", PackageResources.hour_js),
        ("json.js", PackageResources.json_js),
        ("live.js", PackageResources.live_js),
        ("messages.js", PackageResources.messages_js),
        ("node.js", PackageResources.node_js),
        ("overview.js", PackageResources.overview_js),
        ("problems.js", PackageResources.problems_js),
        ("publish.js", PackageResources.publish_js),
        ("result.js", PackageResources.result_js),
        ("rows.js", PackageResources.rows_js),
        ("schedules.js", PackageResources.schedules_js),
        ("settings.js", PackageResources.settings_js),
        ("sql.js", PackageResources.sql_js),
        ("topic.js", PackageResources.topic_js),
        ("topics.js", PackageResources.topics_js),
        ("trace.js", PackageResources.trace_js),
        ("users.js", PackageResources.users_js),
    ]
}
