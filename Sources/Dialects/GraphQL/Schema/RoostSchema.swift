/// The GraphQL schema of a node.
enum RoostSchema {
    /// The parsed schema, including the introspection types.
    static let schema = GraphQLParser.schema(text + introspection)

    /// The schema definition, without introspection.
    static let text = #"""
        "Any JSON value. Values from variables are passed on byte for byte."
        scalar JSON
        "An unsigned 64-bit integer."
        scalar Long
        "A time in ISO 8601, such as 2026-01-31T12:00:00.000Z."
        scalar DateTime
        scalar Boolean
        scalar Float
        scalar ID
        "A signed 32-bit integer."
        scalar Int
        scalar String

        type Query {
          "The topics that you may read, sorted by name."
          topics("A name, or a wildcard: + matches one level, # all remaining levels." filter: String, "1 to 10000." limit: Int = 100, "Returns only names after this one." after: String): [Topic!]!
          "One topic. If it does not exist, the result is null and an error."
          topic(name: String!): Topic
          "Stored messages, oldest first. Without `since`, the newest ones."
          history(topic: String!, "A cursor, \"beginning\", {last: n} or {time: \"…\"}." since: JSON, until: DateTime, "How many messages to return, 1 to 1000." last: Int = 100): History
          "The cluster as this node sees it."
          cluster: Cluster
          "This node's metrics. Needs the grant `monitor`."
          metrics: Metrics
        }

        type Mutation {
          "Publishes a message. The response is sent when the message has reached the level `ack`."
          publish(topic: String!, message: JSON!, event: String = "new-message", key: String, "A message with the same id is stored only once." messageId: String, ack: Acknowledgement = ACCEPTED, "The time to live in milliseconds." ttl: Long): Receipt
          "Creates a topic. The response is sent when the topic is stored."
          createTopic(name: String!, kind: TopicKind = STREAM, durability: Durability = DISK, retention: RetentionInput, "The permission bit mask." permission: Int, "Only admins can make another user the owner." owner: String): Topic
          "Deletes a topic and its messages. Returns its name."
          destroyTopic(name: String!): String
        }

        type Subscription {
          "New messages. With `since`, the stored messages after that position come first."
          messages("A name, or a wildcard with + and #." topic: String!, "A cursor, {topic: cursor}, \"beginning\", {last: n} or {time: \"…\"}." since: JSON, where: MessageFilter, "Also sends the subscription's positions, in `extensions`: its start, and messages that it skips." notices: Boolean = false): Message
          "The members of a topic on all nodes: first the whole list, then every change. This subscription does not make you a member."
          presence(topic: String!): PresenceUpdate
          "This node's metrics, once per second. Needs the grant `monitor`."
          metricUpdated: Metrics
        }

        "Only messages that meet all conditions are delivered."
        input MessageFilter {
          event: String
          "Top-level keys of the message, with their required values."
          fields: JSON
        }

        type Message {
          "Unique in the cluster."
          id: ID!
          topic: String!
          event: String!
          "The message as its publisher sent it."
          data: JSON
          "How data represents a message that is not JSON: text or base64. Null for JSON."
          encoding: String
          "The publisher's headers, as an object of strings."
          headers: JSON
          "The session that published the message."
          source: String!
          user: String
          key: String
          messageId: String
          partition: String!
          "The message's number in its partition, starting at 1. A cursor has the form {partition: offset}."
          offset: Long!
          timestamp: DateTime!
        }

        type PresenceUpdate {
          topic: String!
          event: PresenceEvent!
          "The member that joined, changed or left. Null for LIST and COUNT."
          member: TopicMember
          "All members, for LIST. Null if there are too many."
          members: [TopicMember!]
          "The current number of members."
          count: Long!
        }

        "A connection that subscribed with presence."
        type TopicMember {
          "Empty for an anonymous user."
          user: String!
          "The node that it is connected to."
          node: String!
          "The unique name of its session."
          connection: String!
          since: DateTime!
          "The state that the member set."
          state: JSON
        }

        type History {
          messages: [Message!]!
          "The position after the last message."
          cursor: JSON!
          "Whether more messages match."
          more: Boolean!
        }

        type Topic {
          name: String!
          kind: TopicKind!
          durability: Durability!
          owner: String!
          created: DateTime!
          generation: Int!
          "The permission bit mask."
          permission: Int!
          retention: Retention!
          "The number of messages on this node."
          messages: Long!
          "The total size of the messages in bytes."
          bytes: Long!
          "The number of subscribers on all nodes."
          subscribers: Long!
          "The last offset of each partition."
          heads: JSON!
        }

        "How many messages are kept. Null means no limit."
        type Retention {
          messages: Long
          bytes: Long
          seconds: Long
        }

        input RetentionInput {
          messages: Long
          bytes: Long
          seconds: Long
        }

        type Receipt {
          id: ID!
          partition: String!
          offset: Long!
          timestamp: DateTime!
          "The level that the message has reached."
          ack: Acknowledgement!
        }

        type Cluster {
          name: String!
          "The node that answered."
          node: String!
          "Equal on nodes with the same data. Null without the right to monitor."
          digest: String
          members: [Member!]!
        }

        type Member {
          id: ID!
          name: String!
          "alive, suspect, dead, away or left."
          state: String!
          incarnation: Long!
          "The address for clients."
          listen: String
          "How many records of the answering node it has not received yet. Null if unknown or hidden like digest."
          lag: Long
          connected: Boolean!
        }

        type Metrics {
          node: String!
          "CPU usage in percent of one core."
          cpu: Float!
          "In bytes."
          memory: Long!
          connections: Long!
          subscriptions: Long!
          messagesIn: Long!
          messagesOut: Long!
          topics: Long!
        }

        enum TopicKind { STREAM TABLE }

        enum PresenceEvent {
          "The first event, with all members. A member that has just joined may follow again as JOIN."
          LIST
          JOIN
          "A member has changed its state."
          UPDATE
          LEAVE
          "There are too many members to report each change."
          COUNT
        }

        enum Durability { DISK MEMORY }

        "How safely a message is stored before the publisher gets its response."
        enum Acknowledgement {
          "This node has accepted the message."
          ACCEPTED
          "The message is synced to this node's disk."
          STORED
          "The message is synced to the disks of a majority of the replicas."
          REPLICATED
        }

        """#

    /// The introspection types (GraphQL October 2021 §4.2). They include the fields `specifiedByURL` and
    /// `isRepeatable`, because common tools ask for them.
    private static let introspection = """
        type __Schema {
          description: String
          types: [__Type!]!
          queryType: __Type!
          mutationType: __Type
          subscriptionType: __Type
          directives: [__Directive!]!
        }

        type __Type {
          kind: __TypeKind!
          name: String
          description: String
          specifiedByURL: String
          fields(includeDeprecated: Boolean = false): [__Field!]
          interfaces: [__Type!]
          possibleTypes: [__Type!]
          enumValues(includeDeprecated: Boolean = false): [__EnumValue!]
          inputFields(includeDeprecated: Boolean = false): [__InputValue!]
          ofType: __Type
          isOneOf: Boolean
        }

        type __Field {
          name: String!
          description: String
          args(includeDeprecated: Boolean = false): [__InputValue!]!
          type: __Type!
          isDeprecated: Boolean!
          deprecationReason: String
        }

        type __InputValue {
          name: String!
          description: String
          type: __Type!
          defaultValue: String
          isDeprecated: Boolean!
          deprecationReason: String
        }

        type __EnumValue {
          name: String!
          description: String
          isDeprecated: Boolean!
          deprecationReason: String
        }

        type __Directive {
          name: String!
          description: String
          locations: [__DirectiveLocation!]!
          args(includeDeprecated: Boolean = false): [__InputValue!]!
          isRepeatable: Boolean!
        }

        enum __TypeKind { SCALAR OBJECT INTERFACE UNION ENUM INPUT_OBJECT LIST NON_NULL }

        enum __DirectiveLocation {
          QUERY MUTATION SUBSCRIPTION FIELD FRAGMENT_DEFINITION FRAGMENT_SPREAD INLINE_FRAGMENT VARIABLE_DEFINITION
          SCHEMA SCALAR OBJECT FIELD_DEFINITION ARGUMENT_DEFINITION INTERFACE UNION ENUM ENUM_VALUE INPUT_OBJECT
          INPUT_FIELD_DEFINITION
        }

        """

    /// The implicit fields of the `Query` type: `__schema` and `__type` (§4.1).
    static let metaFields: [GraphQLType.Field] = [
        GraphQLType.Field(name: "__schema", description: nil, arguments: [], type: .nonNull(.named("__Schema"))),
        GraphQLType.Field(
            name: "__type", description: nil,
            arguments: [
                GraphQLType.InputValue(
                    name: "name", description: nil, type: .nonNull(.named("String")), defaultValue: nil)
            ], type: .named("__Type")),
    ]

    /// The field `__typename`, which every object has.
    static let typeName = GraphQLType.Field(
        name: "__typename", description: nil, arguments: [], type: .nonNull(.named("String")))

    /// Looks up a field of a type. Also finds introspection fields.
    static func field(_ name: String, of type: GraphQLType) -> GraphQLType.Field? {
        if name == typeName.name { return typeName }
        if type.name == "Query", let field = metaFields.first(where: { $0.name == name }) { return field }
        return type.field(name)
    }

    /// The argument of `@skip` and `@include` (§3.13).
    static let condition = GraphQLType.InputValue(
        name: "if", description: nil, type: .nonNull(.named("Boolean")), defaultValue: nil)

    static let directives: [(name: String, description: String)] = [
        ("skip", "Skips the field or fragment if the condition is true."),
        ("include", "Includes the field or fragment only if the condition is true."),
    ]
}
