"""Tests the files of Cluster/monitoring with Prometheus and with metrics of real nodes."""

import json
import re
import shutil
import subprocess
import urllib.error
import urllib.parse
import urllib.request

import pytest

from cluster import LIMIT, ROOT, Cluster, eventually, free_port
from live import live
from tokens import auth_flags, token

FOLDER = ROOT / "Cluster/monitoring"
MINUTES = 30

pytestmark = pytest.mark.skipif(
    not (shutil.which("promtool") and shutil.which("prometheus")), reason="Prometheus is missing (Debian: prometheus)"
)


def series(node):
    """A node's metrics with the labels that Prometheus adds, and their values."""
    found = {'up{job="roost",instance="%s"}' % node.front: "1"}
    for line in node.get("/metrics").splitlines():
        if line.startswith("#"):
            continue
        name, labels, value = re.fullmatch(r"(\w+)(?:\{(.*)\})? (\S+)", line).groups()
        labels = f"{labels}," if labels else ""
        found[f'{name}{{{labels}job="roost",instance="{node.front}"}}'] = value
    return found


@pytest.fixture(scope="module")
def measured():
    """The metrics of three healthy nodes, and the metrics of two nodes after the third was killed."""
    with Cluster(3) as cluster:
        with live(cluster[0]) as client:
            client.create("news")
            client.replicate("news", 1)
        cluster.await_equal_vectors()
        eventually("no node lags behind", lambda: not any(node.metric("roost_lane_lag") for node in cluster))
        before = {name: value for node in cluster for name, value in series(node).items()}
        cluster[2].kill()
        eventually(
            "the others notice it", lambda: all(node.metric("roost_members", state="dead") for node in cluster[:2])
        )
        after = {name: value for node in cluster[:2] for name, value in series(node).items()}
        after['up{job="roost",instance="%s"}' % cluster[2].front] = "0"
        for metrics in (before, after):  # the tests must not depend on this machine's free space
            free = [name for name in metrics if name.startswith("roost_disk_free_bytes")]
            metrics |= {name: metrics[name.replace("free", "size")] for name in free}
        yield cluster, before, after


def used(inputs):
    """The time series that the rules mention. Loading the others would take most of promtool's time."""
    words = set(re.findall(r"\w+", (FOLDER / "alerts.yml").read_text()))
    return [(name, values) for name, values in inputs.items() if name.partition("{")[0] in words]


def firing(tmp_path, scenarios):
    """Checks which alerts fire after half an hour. A scenario consists of time series and the expected alerts."""
    names = 'count by (alertname) (ALERTS{alertstate="firing"})'
    tests = [
        {
            "interval": "15s",
            "input_series": [{"series": name, "values": values} for name, values in used(inputs)],
            "promql_expr_test": [{
                "expr": names,
                "eval_time": f"{MINUTES}m",
                "exp_samples": [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in alerts],
            }],
        }
        for inputs, alerts in scenarios
    ]  # fmt: skip
    file = tmp_path / "tests.yml"  # JSON is YAML
    file.write_text(
        json.dumps({"rule_files": [str(FOLDER / "alerts.yml")], "evaluation_interval": "15s", "tests": tests})
    )
    ran = subprocess.run(["promtool", "test", "rules", file], capture_output=True, text=True)
    assert ran.returncode == 0, ran.stdout + ran.stderr


def steady(metrics):
    return {name: f"{value}+0x{MINUTES * 4}" for name, value in metrics.items()}


def test_prometheus_accepts_the_files():
    for kind, file in (("config", "prometheus.yml"), ("rules", "alerts.yml")):
        checked = subprocess.run(["promtool", "check", kind, FOLDER / file], capture_output=True, text=True)
        assert checked.returncode == 0, checked.stdout + checked.stderr


def test_alerts_fire_for_a_killed_node_and_not_for_a_healthy_cluster(measured, tmp_path):
    _, before, after = measured
    killed = {name: f"{value}+0x20" for name, value in before.items()}
    for name in killed:
        killed[name] += f" {after[name]}+0x{MINUTES * 4 - 21}" if name in after else f" _x{MINUTES * 4 - 21}"
    firing(tmp_path, [(steady(before), []), (killed, ["RoostNodeDown", "RoostMemberDead"])])


# For each alert, the metric that triggers it: name, label, and values at intervals of 15 s.
TROUBLE = {
    "RoostPartition": ("roost_members", 'state="alive"', "1+0x120"),
    "RoostNotAccepting": ("roost_accepting", "", "0+0x120"),
    "RoostDiskLow": ("roost_disk_low", "", "1+0x120"),
    "RoostDiskFilling": ("roost_disk_free_bytes", "", "1000000+0x120"),
    "RoostDiskDamaged": ("roost_log_damaged_parts_total", "", "0+0x100 1+0x19"),
    "RoostRepairStalled": ("roost_log_stretches_missing", "", "2+0x120"),
    # The lag decreases at times, so replication is slow but not stalled.
    "RoostReplicationLag": ("roost_lane_lag", "", "20000+0x10 " + "30000 20000 " * 60),
    "RoostReplicationStalled": ("roost_lane_lag", "", "5+1x120"),
    "RoostSlowConsumers": ("roost_slow_consumers_total", "", "0+5x120"),
    # All deliveries take longer than the largest bucket of the histogram.
    "RoostSlowDelivery": ("roost_delivery_seconds_bucket", 'from="own",le="+Inf"', "0+100x120"),
    "RoostMessagesLost": ("roost_gaps_total", "", "0+0x110 3+0x9"),
    "RoostConnectionsRefused": ("roost_websockets_refused_total", 'reason="address"', "0+1x120"),
    "RoostStrangers": ("roost_gossip_packets_refused_total", 'reason="wrongCluster"', "0+1x120"),
    "RoostClockJumped": ("roost_clock_jump_seconds", "", "60+0x120"),
}


def test_every_problem_triggers_exactly_its_alert(measured, tmp_path):
    _, before, _ = measured
    alerts = re.findall(r"alert: (\w+)", (FOLDER / "alerts.yml").read_text())
    assert set(alerts) == TROUBLE.keys() | {"RoostNodeDown", "RoostMemberDead"}
    scenarios = []
    for alert, (name, label, values) in TROUBLE.items():
        metric = next((each for each in before if each.startswith(f"{name}{{") and label in each), None)
        assert metric, f"no node has the metric {name} with {label or 'any labels'}"
        scenarios.append((steady(before) | {metric: values}, [alert]))
    firing(tmp_path, scenarios)


class Prometheus:
    """Runs Prometheus with the folder's configuration, but scrapes these nodes every second."""

    def __init__(self, folder, nodes):
        text = (FOLDER / "prometheus.yml").read_text()
        targets = ", ".join(f'"{node.front}"' for node in nodes)
        for before, after in (
            ('"10.0.0.1:6336", "10.0.0.2:6336", "10.0.0.3:6336"', targets), ("_interval: 15s", "_interval: 1s"),
            ("alerts.yml", str(FOLDER / "alerts.yml")),
        ):  # fmt: skip
            assert before in text
            text = text.replace(before, after)
        if (folder / "roost.token").exists():
            text = text.replace("#authorization", "authorization")
        (folder / "prometheus.yml").write_text(text)
        self.address = f"127.0.0.1:{free_port()}"
        with (folder / "log").open("wb") as log:
            self.process = subprocess.Popen(
                ["prometheus", f"--config.file={folder}/prometheus.yml", f"--storage.tsdb.path={folder}/data",
                 f"--web.listen-address={self.address}"], stdout=log, stderr=log,
            )  # fmt: skip

    def ask(self, query):
        """The samples of a query, or None while Prometheus starts."""
        try:
            with urllib.request.urlopen(
                f"http://{self.address}/api/v1/query?{urllib.parse.urlencode({'query': query})}", timeout=LIMIT
            ) as answer:
                return json.load(answer)["data"]["result"]
        except urllib.error.HTTPError as error:
            assert error.code == 503, (query, error.read().decode())
        except OSError:
            assert self.process.poll() is None, "Prometheus has exited"

    def end(self):
        self.process.terminate()
        self.process.wait(LIMIT)


def test_every_query_of_the_dashboard_returns_data(tmp_path):
    dashboard = json.loads((FOLDER / "dashboard.json").read_text())
    queries = {target["expr"] for panel in dashboard["panels"] for target in panel.get("targets", [])}
    assert len(queries) > 10
    # This also tests the README's configuration for metrics that need a token.
    configuration = re.search(r"```yaml\n(.*?)```", (FOLDER / "README.md").read_text(), re.DOTALL)[1]
    (tmp_path / "roost.token").write_text(token("prometheus", ["watcher"]) + "\n")
    with Cluster(3, *auth_flags(tmp_path, configuration), token=token("root", ["admin"])) as cluster:
        prometheus = Prometheus(tmp_path, cluster)
        try:
            for query in queries:
                query = query.replace("$instance", ".*").replace("$__rate_interval", "10s")
                assert "$" not in query
                eventually(query, lambda query=query: prometheus.ask(query))
            eventually("all nodes are scraped", lambda: prometheus.ask("sum(roost_accepting) == 3"))
            nodes = prometheus.ask("roost_accepting == 1")
            assert {each["metric"]["instance"] for each in nodes} == {node.front for node in cluster}
            cluster[2].kill()
            alert = 'ALERTS{alertname="RoostNodeDown", instance="%s"}' % cluster[2].front
            eventually("the alert for the killed node is pending", lambda: prometheus.ask(alert))
        finally:
            prometheus.end()
