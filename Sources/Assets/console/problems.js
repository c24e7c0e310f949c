/** Describes current problems and how to solve them. */
import { addressFor } from "./figures.js";
import { count, counted, time } from "./format.js";

/** The lag, in records, from which a member is reported. */
const LAG_LIMIT = 10_000;

/** The share of its limit on open files from which a node is reported, as in `roost doctor`. */
const OPEN_FILES_LIMIT = 0.8;
/** The number of refused requests a minute from which a node is reported. A few refusals are normal. */
const REFUSED_REQUESTS_LIMIT = 100;
/** How long a refused subscription is reported, in minutes. */
const REFUSAL_MINUTES = 5;
/** The number of clients that a problem names. */
const NAMED = 3;

/** Why a node refuses connections, and the remedy, by the reason in its metrics. */
const CONNECTION_REFUSALS = [
  ["connections", "the node was full", "Spread clients over more nodes, or raise limits.connections."],
  ["address", "one address had too many connections",
    "Find the client that opens so many, or raise limits.connections-per-address."],
  ["rate", "too many clients connected at once", "Make the clients wait longer before they connect again."],
  ["authentication", "the token was missing, wrong or expired",
    "Check that the clients renew their tokens, and that all nodes have the secret or key that signs them."],
  ["origin", "the web page is not trusted", "If the page is yours, add it to the setting “origins”."],
];

/** Remedies for disk problems, by a word in the reason that the node gives. */
const DISK_REMEDIES = [
  [/full|room|space/, "Delete topics, shorten their retention, or free disk space. The node then recovers by itself."],
  [/read-only|readonly|only reads/, "Mount the file system for writing. The node then recovers by itself."],
  [/slow/, "Check the disk, and what else uses it. The node recovers by itself."],
  [/sync/, "Check the disk, then restart the node. It fetches missing records from the other nodes."],
];

/**
 * @param {object[]} connections  The connections with the most queued data, each with the name of its `node`.
 * @returns {{isGrave: boolean, what: string, remedy: string, link?: string[]}[]}  The most serious first.
 */
export function problemsOf(figures, connections) {
  if (figures.silentSince) return [silence(figures)];
  const found = [
    ...ofNode(figures), ...ofMembers(figures.members), ...ofReaders(figures, connections),
    ...ofRefusals(figures, connections),
  ];
  return found.sort((a, b) => b.isGrave - a.isGrave);
}

/** The only known problem while the node that served the page does not answer. */
function silence({ silentSince, members }) {
  const other = members.find((member) => !member.isOwn && member.state === "alive" && addressFor(member));
  return {
    isGrave: true,
    what: `This node has not answered since ${time(silentSince)}.`,
    remedy: "All figures on this page are outdated. They update again when the node answers.",
    link: other && [`Open the console at ${other.name}`, `${addressFor(other)}/console`],
  };
}

const remedyOfTrouble = (trouble) => DISK_REMEDIES.find(([words]) => words.test(trouble))?.[1]
  ?? "Clients can publish at other nodes.";

function ofMembers(members) {
  const missing = members.filter(({ state }) => ["dead", "away", "absent"].includes(state));
  const living = members.filter(({ state }) => state === "alive" || state === "suspect");
  const counting = living.length + missing.length;
  const found = missing.map(({ name, state }) => ({
    isGrave: state === "dead",
    what: { dead: `${name} is dead.`, away: `${name} was stopped.`, absent: `${name} has never been seen.` }[state],
    remedy: "Start it. If it is lost for good, forget it, because it still counts as a replica for “replicated”.",
    link: ["Forget it", "#/cluster"],
  }));
  if (counting > 1 && living.length <= counting / 2) {
    found.push({
      isGrave: true,
      what: `Only ${living.length} of ${counting} members are alive.`,
      remedy: "Publishes that ask for “replicated” may fail. Start the others.",
    });
  }
  for (const { name, state, isOwn, isConnected, bus, lag, trouble, isDrained, metrics } of living) {
    const [open, limit] = ["process_open_fds", "process_max_fds"].map((each) => metrics?.get(each));
    if (limit > 0 && open > OPEN_FILES_LIMIT * limit) {
      found.push(minor(`${name} has ${count(open)} of at most ${count(limit)} files open.`,
        "Each connection needs one. Raise LimitNOFILE= in the systemd unit, or spread clients over more nodes."));
    }
    if (isDrained) {
      found.push({
        isGrave: living.every((each) => each.isDrained),
        what: `${name} is drained and accepts no clients.`,
        remedy: "Undo this when its maintenance is over.",
        link: ["Undrain it", "#/cluster"],
      });
    }
    if (isOwn) continue;
    if (trouble) {
      found.push({ isGrave: true, what: `${name} accepts no messages: ${trouble}.`, remedy: remedyOfTrouble(trouble) });
    }
    if (state === "suspect") {
      const remedy = "It will be declared dead in a few seconds.";
      found.push({ isGrave: false, what: `${name} does not answer.`, remedy });
    } else if (!isConnected) {
      found.push({
        isGrave: true,
        what: `${name} is alive, but no records reach it.`,
        remedy: `Open its bus port${bus ? ` (TCP, ${bus})` : ""} in both directions.`,
      });
    } else if (lag > LAG_LIMIT) {
      found.push({
        isGrave: false,
        what: `${name} is ${counted(lag, "record")} behind.`,
        remedy: "If the number does not fall, check its disk and its network.",
      });
    }
  }
  return found;
}

function ofNode(figures) {
  const found = [];
  const add = (isGrave, what, remedy) => found.push({ isGrave, what, remedy });
  if (figures.trouble) {
    add(true, `This node accepts no messages: ${figures.trouble}.`, remedyOfTrouble(figures.trouble));
  }
  if (figures.isBalanced) {
    add(false, "A load balancer sends the requests of this page to different nodes.",
      "Some figures and actions may be missing. Make it route by the parameter “node”, or use the address of one node.");
  }
  const damaged = figures.total("roost_log_damaged_parts_total");
  if (damaged) {
    const missing = figures.total("roost_log_stretches_missing");
    add(missing > 0, `The log on this node's disk has ${counted(damaged, "damaged part")}.`, missing
      ? "Some records are not restored yet. Start all members that are down: they may have copies. Replace the disk."
      : "All other members were asked for the records. Replace the disk soon.");
  }
  const jump = figures.total("roost_clock_jump_seconds");
  if (jump) {
    add(false, `The system's clock has jumped by ${counted(Math.round(jump), "second")}.`,
      "If you correct it within 10 minutes, there are no consequences.");
  }
  const forged = ["forged", "wrongCluster", "unknownKey"].reduce(
    (sum, reason) => sum + figures.growth("roost_gossip_packets_refused_total", `reason="${reason}"`), 0);
  if (forged) {
    add(false, "Another node tries to join with a wrong cluster key or name.",
      "Configure the same key and name on all nodes. This node's log contains the other node's address. "
        + "If it is not your node, block it from the gossip port.");
  }
  return found;
}

const minor = (what, remedy, link) => ({ isGrave: false, what, remedy, link });

/** The growth of a counter in the last minute, and the names of the nodes on which it has grown. */
function growthOf(figures, counter, labels) {
  const grown = figures.growthByNode(counter, labels);
  return { sum: grown.reduce((sum, { growth }) => sum + growth, 0), nodes: grown.map(({ name }) => name).join(", ") };
}

/** Names the first few clients: `ann on node-1, bob on node-2 and 5 more`. */
function namesOf(connections) {
  const names = [...new Set(connections.map(({ user, address, id, node }) => `${user || address || id} on ${node}`))];
  return names.slice(0, NAMED).join(", ") + (names.length > NAMED ? ` and ${count(names.length - NAMED)} more` : "");
}

function ofReaders(figures, connections) {
  const behind = connections.filter((each) => each.behind);
  const slow = growthOf(figures, "roost_slow_consumers_total");
  const gaps = growthOf(figures, "roost_gaps_total");
  const remedy = "Slow clients catch up from the log, and lose nothing within the retention of their topics. "
    + "If it continues, check their network and their code.";
  const link = ["Show the longest queues", "#/connections"];
  return [
    gaps.sum && minor(
      `In the last minute, subscribers on ${gaps.nodes} permanently missed messages (${counted(gaps.sum, "gap")}).`,
      "Give topics a longer retention, or look for subscribers that stay offline for long."),
    // The counter does not grow while a client stays behind, so the connections come first.
    behind.length ? minor(`Clients read too slowly: ${namesOf(behind)}.`, remedy, link) : slow.sum
      && minor(`In the last minute, clients on ${slow.nodes} fell behind ${counted(slow.sum, "time")}.`, remedy, link),
  ].filter(Boolean);
}

function ofRefusals(figures, connections) {
  const found = [];
  for (const [reason, why, remedy] of CONNECTION_REFUSALS) {
    const { sum, nodes } = growthOf(figures, "roost_websockets_refused_total", `reason="${reason}"`);
    if (sum) found.push(minor(`In the last minute, ${nodes} refused ${counted(sum, "connection")}: ${why}.`, remedy));
  }
  const isRecent = (refusal) => Date.now() - Date.parse(refusal.time) < REFUSAL_MINUTES * 60_000;
  const refused = connections.filter(({ refusals }) => refusals?.some(isRecent));
  if (refused.length) {
    const { user } = refused[0];
    found.push(minor(`In the last ${REFUSAL_MINUTES} minutes, subscriptions were refused: ${namesOf(refused)}.`,
      "Correct the topic in the client, or the role or permission that forbids it.",
      ["Show the reason", user ? `#/connections?${new URLSearchParams({ user })}` : "#/connections"]));
  }
  const requests = growthOf(figures, "roost_requests_refused_total");
  if (requests.sum >= REFUSED_REQUESTS_LIMIT) {
    found.push(minor(`In the last minute, ${requests.nodes} refused ${counted(requests.sum, "request")}.`,
      "Trace a topic or a user to see why.", ["Start a trace", "#/trace"]));
  }
  const held = growthOf(figures, "roost_connections_held_total");
  if (held.sum) {
    found.push(minor(
      `In the last minute, clients on ${held.nodes} exceeded their rate limit ${counted(held.sum, "time")}.`,
      "Slow them down, or raise limits.requests-per-second."));
  }
  return found;
}

/** How to make another node accessible to this page. */
export function remedyOf(error) {
  if (error.code?.startsWith("AUTH_")) return "It rejects your login: all nodes need the same auth-secret-file.";
  if (error.code === "PERMISSION_DENIED") return "Your roles on that node do not grant monitor.";
  if (error.code === "WRONG_NODE") return "Requests for it reach another node: make your proxy route by “node”.";
  return `Your browser cannot reach it, or it does not allow this page: add ${location.origin} to its origins.`;
}

