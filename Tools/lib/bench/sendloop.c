/* The minimum that a server can do. It accepts WebSocket connections, encodes the frame of each published message once,
   and calls send(2) for every subscriber of the room in a loop. Messages that arrive for a room in one turn of epoll
   are sent together. It has one thread and no limits, and never deletes a room. It is only a reference for benchmarks.

   GET /sub/ROOM opens a subscriber, and GET /pub/ROOM a publisher. A publisher at /ack/ROOM receives "ok" for each
   message. At /log/ROOM, the messages are also appended to a temporary file, which is never synced.

   Arguments: PORT [EXTRA]. EXTRA bytes are added to every frame, so that frames can be as long as those of a broker
   that wraps its messages. */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <openssl/evp.h>
#include <openssl/sha.h>
#include <poll.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

enum { MOST = 65536, HEAD = 4096, BUCKETS = 1 << 16 };

struct buffer {
  uint8_t *bytes;
  size_t size, capacity;
};

struct room {
  struct room *next_in_bucket, *next_pending;
  int *subscribers, count, capacity;
  /* The frames of this epoll iteration. While there are any, the room is in the list `pending`. */
  struct buffer batch;
  /* Where the room's last record starts in the history file, or -1. Each record points to the one before it. */
  int64_t last_record;
  char name[];
};

/* The state of each descriptor: its kind, received data that is still incomplete, and its index in its room. */
struct peer {
  enum { NEW, SUBSCRIBER, PUBLISHER, ACKED_PUBLISHER, LOGGED_PUBLISHER } kind;
  int place;
  uint8_t *bytes;
  size_t count, capacity;
  struct room *room;
};

static struct peer peers[MOST];
static struct room *buckets[BUCKETS], *pending;
static struct buffer acks;
static size_t extra;

static void die(const char *what) {
  fprintf(stderr, "sendloop: %s: %s\n", what, strerror(errno));
  exit(1);
}

/* Makes the buffer `size` bytes longer. Returns the start of the new bytes. */
static uint8_t *extend(struct buffer *buffer, size_t size) {
  buffer->size += size;
  if (buffer->size > buffer->capacity) {
    buffer->capacity = buffer->size * 2;
    buffer->bytes = realloc(buffer->bytes, buffer->capacity);
    if (!buffer->bytes) die("realloc");
  }
  return buffer->bytes + buffer->size - size;
}

/* Finds or creates a room. The hash is FNV-1a. */
static struct room *room_named(const char *name) {
  uint32_t hash = 2166136261u;
  for (const char *letter = name; *letter; letter++) hash = (hash ^ (uint8_t)*letter) * 16777619u;
  struct room **link = &buckets[hash % BUCKETS];
  while (*link && strcmp((*link)->name, name) != 0) link = &(*link)->next_in_bucket;
  if (!*link) {
    *link = calloc(1, sizeof **link + strlen(name) + 1);
    if (!*link) die("calloc");
    strcpy((*link)->name, name);
    (*link)->last_record = -1;
  }
  return *link;
}

static void subscribe(struct room *room, int fd) {
  if (room->count == room->capacity) {
    room->capacity = room->capacity ? room->capacity * 2 : 4;
    room->subscribers = realloc(room->subscribers, (size_t)room->capacity * sizeof(int));
    if (!room->subscribers) die("realloc");
  }
  peers[fd].kind = SUBSCRIBER;
  peers[fd].place = room->count;
  room->subscribers[room->count++] = fd;
}

static void append_to_history(struct room *room, const uint8_t *payload, size_t length) {
  static FILE *history;
  static int64_t end;
  if (!history && !(history = tmpfile())) die("tmpfile");
  int64_t head[] = {room->last_record, (int64_t)length};
  if (fwrite(head, sizeof head, 1, history) != 1 || fwrite(payload, 1, length, history) != length) die("fwrite");
  room->last_record = end;
  end += (int64_t)(sizeof head + length);
}

/* Sends all data. Waits while the socket's buffer is full, because there is nothing else to do. */
static int send_all(int fd, const uint8_t *bytes, size_t size) {
  while (size > 0) {
    ssize_t sent = send(fd, bytes, size, MSG_NOSIGNAL | MSG_DONTWAIT);
    if (sent > 0) {
      bytes += sent;
      size -= (size_t)sent;
    } else if (sent < 0 && errno == EAGAIN) {
      struct pollfd writable = {.fd = fd, .events = POLLOUT};
      poll(&writable, 1, -1);
    } else if (!(sent < 0 && errno == EINTR)) {
      return -1;
    }
  }
  return 0;
}

static void drop(int fd) {
  struct peer *peer = &peers[fd];
  if (peer->kind == SUBSCRIBER) {
    int last = peer->room->subscribers[--peer->room->count];
    peer->room->subscribers[peer->place] = last;
    peers[last].place = peer->place;
  }
  free(peer->bytes);
  memset(peer, 0, sizeof *peer);
  close(fd);
}

/* Ignores errors: the next call of epoll reports a broken connection. */
static void send_batches(void) {
  for (; pending; pending = pending->next_pending) {
    for (int i = pending->count - 1; i >= 0; i--)
      send_all(pending->subscribers[i], pending->batch.bytes, pending->batch.size);
    pending->batch.size = 0;
  }
}

static void add_to_batch(struct room *room, uint8_t first_byte, const uint8_t *payload, size_t length) {
  if (room->batch.size == 0) {
    room->next_pending = pending;
    pending = room;
  }
  size_t whole = length + extra;
  uint8_t *out = extend(&room->batch, whole + (whole < 126 ? 2 : 4));
  *out++ = first_byte;
  if (whole < 126) {
    *out++ = (uint8_t)whole;
  } else {
    *out++ = 126;
    *out++ = (uint8_t)(whole >> 8);
    *out++ = (uint8_t)whole;
  }
  memcpy(out, payload, length);
  memset(out + length, ' ', extra);
}

/* Answers the handshake (RFC 6455 §4.2.2). Returns the size of the request, or 0 if it is incomplete. */
static size_t shake(int fd) {
  struct peer *peer = &peers[fd];
  uint8_t *end = memmem(peer->bytes, peer->count, "\r\n\r\n", 4);
  if (!end) return 0;
  char key[25 + 36], accept[64], head[256];
  unsigned char hash[SHA_DIGEST_LENGTH];
  uint8_t *found = memmem(peer->bytes, peer->count, "Sec-WebSocket-Key: ", 19);
  if (!found || end - found < 43) return 0;
  memcpy(key, found + 19, 24);
  memcpy(key + 24, "258EAFA5-E914-47DA-95CA-C5AB0DC85B11", 36);
  SHA1((unsigned char *)key, 60, hash);
  EVP_EncodeBlock((unsigned char *)accept, hash, SHA_DIGEST_LENGTH);
  int size = snprintf(head, sizeof head,
                      "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
                      "Sec-WebSocket-Accept: %s\r\n\r\n",
                      accept);
  if (send_all(fd, (uint8_t *)head, (size_t)size) != 0) return 0;
  *end = 0;
  char *name = (char *)peer->bytes + strlen("GET /sub");
  name[strcspn(name, " ")] = 0;
  peer->room = room_named(name);
  if (memcmp(peer->bytes, "GET /pub", 8) == 0) peer->kind = PUBLISHER;
  else if (memcmp(peer->bytes, "GET /ack", 8) == 0) peer->kind = ACKED_PUBLISHER;
  else if (memcmp(peer->bytes, "GET /log", 8) == 0) peer->kind = LOGGED_PUBLISHER;
  else subscribe(peer->room, fd);
  return (size_t)(end + 4 - peer->bytes);
}

/* Decodes one masked frame at the start of the data, and publishes it. Returns its size, 0 if it is incomplete,
   or -1 for a close frame or an unsupported frame. */
static ssize_t frame(struct peer *peer, uint8_t *bytes, size_t count) {
  if (count < 2) return 0;
  size_t length = bytes[1] & 0x7F, start = 2;
  if (length == 126) {
    if (count < 4) return 0;
    length = (size_t)bytes[2] << 8 | bytes[3];
    start = 4;
  } else if (length == 127) {
    return -1;
  }
  if (count < start + 4 + length) return 0;
  int opcode = bytes[0] & 0x0F;
  if (opcode == 8) return -1;
  if (opcode == 1 || opcode == 2) {
    uint8_t *mask = bytes + start, *payload = mask + 4;
    for (size_t i = 0; i < length; i++) payload[i] ^= mask[i & 3];
    if (peer->room->count > 0) add_to_batch(peer->room, bytes[0], payload, length);
    if (peer->kind == LOGGED_PUBLISHER) append_to_history(peer->room, payload, length);
    if (peer->kind == ACKED_PUBLISHER || peer->kind == LOGGED_PUBLISHER) memcpy(extend(&acks, 4), "\x81\x02ok", 4);
  }
  return (ssize_t)(start + 4 + length);
}

static void readable(int fd) {
  struct peer *peer = &peers[fd];
  if (peer->capacity - peer->count < HEAD) {
    peer->capacity = peer->capacity ? peer->capacity * 2 : HEAD;
    peer->bytes = realloc(peer->bytes, peer->capacity);
    if (!peer->bytes) die("realloc");
  }
  ssize_t count = recv(fd, peer->bytes + peer->count, peer->capacity - peer->count, MSG_DONTWAIT);
  if (count < 0 && (errno == EAGAIN || errno == EINTR)) return;
  if (count <= 0) return drop(fd);
  peer->count += (size_t)count;
  size_t taken = 0;
  if (peer->kind == NEW) {
    taken = shake(fd);
    if (taken == 0) return;
  }
  acks.size = 0;
  for (;;) {
    ssize_t size = frame(peer, peer->bytes + taken, peer->count - taken);
    if (size < 0) return drop(fd);
    if (size == 0) break;
    taken += (size_t)size;
  }
  send_all(fd, acks.bytes, acks.size);
  peer->count -= taken;
  memmove(peer->bytes, peer->bytes + taken, peer->count);
  if (peer->kind == SUBSCRIBER && peer->count == 0) {
    free(peer->bytes);
    peer->bytes = NULL;
    peer->capacity = 0;
  }
}

int main(int argc, char **argv) {
  if (argc < 2) {
    fprintf(stderr, "usage: sendloop PORT [EXTRA]\n");
    return 64;
  }
  extra = argc > 2 ? strtoul(argv[2], NULL, 10) : 0;
  /* OpenSSL initializes itself on first use. This must not count as a cost of connections. */
  unsigned char hash[SHA_DIGEST_LENGTH];
  SHA1((unsigned char *)"", 0, hash);
  struct rlimit files;
  getrlimit(RLIMIT_NOFILE, &files);
  files.rlim_cur = files.rlim_max < MOST ? files.rlim_max : MOST;
  setrlimit(RLIMIT_NOFILE, &files);
  int yes = 1, listener = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
  setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof yes);
  struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons((uint16_t)atoi(argv[1]))};
  address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
  if (bind(listener, (struct sockaddr *)&address, sizeof address) != 0 || listen(listener, 4096) != 0) die("listen");
  int poller = epoll_create1(EPOLL_CLOEXEC);
  struct epoll_event events[1024], event = {.events = EPOLLIN, .data.fd = listener};
  epoll_ctl(poller, EPOLL_CTL_ADD, listener, &event);
  printf("ready\n");
  fflush(stdout);
  for (;;) {
    int count = epoll_wait(poller, events, 1024, -1);
    if (count < 0 && errno != EINTR) die("epoll_wait");
    for (int i = 0; i < count; i++) {
      int fd = events[i].data.fd;
      if (fd != listener) {
        readable(fd);
        continue;
      }
      for (int accepted; (accepted = accept4(listener, NULL, NULL, SOCK_CLOEXEC)) >= 0;) {
        if (accepted >= MOST) {
          close(accepted);
          continue;
        }
        setsockopt(accepted, IPPROTO_TCP, TCP_NODELAY, &yes, sizeof yes);
        event.data.fd = accepted;
        epoll_ctl(poller, EPOLL_CTL_ADD, accepted, &event);
      }
    }
    send_batches();
  }
}
