"""After a pause, a node receives the records of its peers in any order."""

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
