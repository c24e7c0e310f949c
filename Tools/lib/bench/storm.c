/* The client of `Tools/bench storm`. It knows no protocol, so it needs almost no CPU time outside the kernel.

   Arguments: PORT CONNECTIONS AT_ONCE MESSAGE REQUEST REPLY [REQUEST REPLY ...], hexadecimal from MESSAGE on. A
   connection sends each REQUEST, and then reads until it finds the REPLY. After the last one, it is subscribed.

   For each line of its input, the program drops all connections and opens them again. It then prints a line of times
   in seconds: the total, its own CPU time, and the p50 and p99 of one connection. At the end of its input, it waits
   until every connection has received MESSAGE. It fails if the server closes a connection or does not answer. */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

enum { MOST_STEPS = 4, LONGEST_REPLY = 160, EVENTS = 256, TIMEOUT_MS = 120000 };

struct bytes {
  char *start;
  size_t size;
};

struct connection {
  int fd, step;
  double began;
  /* The end of the received data, because a reply can be split between two reads. */
  char tail[LONGEST_REPLY];
  size_t tail_size;
};

/* The step at the index `subscribed` has no request, and its reply is MESSAGE. */
static struct { struct bytes request, reply; } steps[MOST_STEPS + 1];
static int subscribed, poller, subscriptions, deliveries;
static struct sockaddr_in server = {.sin_family = AF_INET};
static double *latencies;

static double seconds(clockid_t clock) {
  struct timespec time;
  clock_gettime(clock, &time);
  return time.tv_sec + time.tv_nsec / 1e9;
}

static struct bytes from_hexadecimal(const char *text) {
  struct bytes bytes = {strdup(text), strlen(text) / 2};
  if (!bytes.start) err(1, "strdup");
  for (size_t i = 0; i < bytes.size; i++) sscanf(text + 2 * i, "%2hhx", (unsigned char *)bytes.start + i);
  return bytes;
}

static void send_request(struct connection *connection) {
  struct bytes request = steps[connection->step].request;
  if (send(connection->fd, request.start, request.size, MSG_NOSIGNAL) != (ssize_t)request.size) err(1, "send");
}

/* On the loopback interface, connect(2) waits for the server only if its accept queue is full. */
static void open_connection(struct connection *connection) {
  *connection = (struct connection){.fd = socket(AF_INET, SOCK_STREAM, 0), .began = seconds(CLOCK_MONOTONIC)};
  if (connection->fd < 0) err(1, "socket");
  if (connect(connection->fd, (struct sockaddr *)&server, sizeof server) != 0) err(1, "connect");
  struct epoll_event event = {.events = EPOLLIN, .data.ptr = connection};
  if (epoll_ctl(poller, EPOLL_CTL_ADD, connection->fd, &event) != 0) err(1, "epoll_ctl");
  send_request(connection);
}

/* Closing with a reset frees the ports at once. */
static void drop(struct connection *connections, int count) {
  for (int i = 0; i < count; i++) {
    setsockopt(connections[i].fd, SOL_SOCKET, SO_LINGER, &(struct linger){.l_onoff = 1}, sizeof(struct linger));
    close(connections[i].fd);
  }
}

static void receive(struct connection *connection) {
  char data[4096];
  size_t size = connection->tail_size;
  memcpy(data, connection->tail, size);
  ssize_t count = recv(connection->fd, data + size, sizeof data - size, 0);
  if (count <= 0) errx(1, "the server closed a connection after: %.*s", (int)size, data);
  if (connection->step > subscribed) return;
  size += (size_t)count;
  struct bytes reply = steps[connection->step].reply;
  if (!memmem(data, size, reply.start, reply.size)) {
    connection->tail_size = size < LONGEST_REPLY ? size : LONGEST_REPLY;
    memcpy(connection->tail, data + size - connection->tail_size, connection->tail_size);
    return;
  }
  connection->tail_size = 0;
  connection->step++;
  if (connection->step < subscribed) send_request(connection);
  else if (connection->step == subscribed) latencies[subscriptions++] = seconds(CLOCK_MONOTONIC) - connection->began;
  else deliveries++;
}

static void receive_replies(void) {
  struct epoll_event events[EVENTS];
  int count = epoll_wait(poller, events, EVENTS, TIMEOUT_MS);
  if (count == 0) errx(1, "timeout after %d subscriptions and %d deliveries", subscriptions, deliveries);
  for (int i = 0; i < count; i++) receive(events[i].data.ptr);
}

static int ascending(const void *left, const void *right) {
  double difference = *(const double *)left - *(const double *)right;
  return (difference > 0) - (difference < 0);
}

static void subscribe_all(struct connection *connections, int count, int at_once) {
  double began = seconds(CLOCK_MONOTONIC), used = seconds(CLOCK_PROCESS_CPUTIME_ID);
  subscriptions = 0;
  for (int opened = 0; subscriptions < count; receive_replies())
    while (opened < count && opened - subscriptions < at_once) open_connection(&connections[opened++]);
  double total = seconds(CLOCK_MONOTONIC) - began, cpu = seconds(CLOCK_PROCESS_CPUTIME_ID) - used;
  qsort(latencies, (size_t)count, sizeof *latencies, ascending);
  printf("%f %f %f %f\n", total, cpu, latencies[count / 2], latencies[count * 99L / 100]);
  fflush(stdout);
}

int main(int argc, char **argv) {
  subscribed = (argc - 5) / 2;
  if (subscribed < 1 || subscribed > MOST_STEPS)
    errx(64, "usage: storm PORT CONNECTIONS AT_ONCE MESSAGE REQUEST REPLY [REQUEST REPLY ...]");
  server.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
  server.sin_port = htons((uint16_t)atoi(argv[1]));
  int count = atoi(argv[2]), at_once = atoi(argv[3]);
  if (count < 1 || at_once < 1) errx(64, "the number of connections must be at least 1");
  steps[subscribed].reply = from_hexadecimal(argv[4]);
  for (int i = 0; i < subscribed; i++) {
    steps[i].request = from_hexadecimal(argv[5 + 2 * i]);
    steps[i].reply = from_hexadecimal(argv[6 + 2 * i]);
  }
  struct rlimit files;
  getrlimit(RLIMIT_NOFILE, &files);
  files.rlim_cur = files.rlim_max;
  setrlimit(RLIMIT_NOFILE, &files);
  poller = epoll_create1(0);
  struct connection *connections = calloc((size_t)count, sizeof *connections);
  latencies = calloc((size_t)count, sizeof *latencies);
  if (!connections || !latencies) err(1, "calloc");
  for (char line[80]; fgets(line, sizeof line, stdin);) {
    drop(connections, subscriptions);
    subscribe_all(connections, count, at_once);
  }
  while (deliveries < subscriptions) receive_replies();
  drop(connections, subscriptions);
}
