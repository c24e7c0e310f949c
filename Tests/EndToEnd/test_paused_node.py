"""A node catches up with its peers after a pause or a restart."""

from cluster import Cluster, eventually
from test_busy_loop import stopped


def test_a_deletion_does_not_overtake_the_last_messages_of_its_topic(connect_client):
    with Cluster(3) as cluster:
        creator, publisher, subscriber = map(connect_client, cluster)
        creator.create("job")
        cluster.await_equal_vectors()
        subscriber.subscribe("job")
        with stopped(cluster[2]):
            for number in range(20):
                publisher.replicate("job", f"{number:10000}")
            publisher.send({"method": "destroy-topic", "attributes": {"topicName": "job"}})
            eventually("the topic is deleted", lambda: cluster[0].call("GET", "/api/v1/topics/job")[0] == 404)
        assert len(subscriber.take(20)) == 20


def test_large_messages_between_those_of_a_memory_topic_are_replicated(connect_client):
    """Memory topics leave gaps in the log's sequence numbers. A scan that resumes in a gap rereads the last batch."""
    with Cluster(2) as cluster:
        publisher = connect_client(cluster[0])
        publisher.create("memory", durability="memory")
        publisher.create("disk")
        cluster[1].stop()
        for _ in range(30):  # more than the node's caches hold
            publisher.publish("memory", 1)
            publisher.publish("disk", "x" * 900_000, ack="stored")
        cluster[1].start()
        cluster.await_equal_vectors()
