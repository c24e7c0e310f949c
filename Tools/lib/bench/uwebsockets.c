/* A server with rooms that uses the topics of uWebSockets. It has the same paths as sendloop.c, except /log/ROOM.

   The library comes from the PyPI package socketify. No Python runs in this server. Argument: PORT. */
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>

/* The package does not install the header of the library's C API. These declarations follow its file native.py, in the
   version that Tools/lib/packages.sh pins. */
struct tls_options {
  const char *texts[6];
  int prefers_low_memory;
};

struct address {
  int port;
  const char *host;
  int options;
};

struct behavior {
  int compression;
  unsigned max_payload_length;
  unsigned short idle_timeout;
  unsigned max_backpressure;
  bool closes_on_backpressure, resets_idle_timeout_on_send, sends_pings;
  unsigned short max_lifetime;
  void (*upgrade)(void *response, void *request, void *context, void *app);
  void (*open)(void *socket, void *app);
  void (*message)(void *socket, const char *bytes, size_t size, int opcode, void *app);
  void *drain, *ping, *pong;
  void (*close)(void *socket, int code, const char *reason, size_t size, void *app);
  void *subscription;
};

void *uws_create_app(int tls, struct tls_options options);
void uws_ws(int tls, void *app, const char *pattern, struct behavior behavior, void *data);
void uws_app_listen_with_config(int tls, void *app, struct address address,
                                void (*done)(void *listener, struct address address, void *data), void *data);
void uws_app_run(int tls, void *app);
size_t uws_req_get_url(void *request, const char **url);
size_t uws_req_get_header(void *request, const char *name, size_t name_size, const char **value);
void uws_res_upgrade(int tls, void *response, void *data, const char *key, size_t key_size, const char *protocol,
                     size_t protocol_size, const char *extensions, size_t extensions_size, void *context);
void *uws_ws_get_user_data(int tls, void *socket);
bool uws_ws_subscribe(int tls, void *socket, const char *topic, size_t topic_size);
int uws_ws_send(int tls, void *socket, const char *bytes, size_t size, int opcode);
bool uws_publish(int tls, void *app, const char *topic, size_t topic_size, const char *bytes, size_t size, int opcode,
                 bool compresses);

enum { NO_TLS = 0, TEXT = 1, PREFIX = sizeof "/sub" - 1 };

/* The only state of a connection is its path. */
static void on_upgrade(void *response, void *request, void *context, void *app) {
  const char *url, *key;
  size_t url_size = uws_req_get_url(request, &url);
  size_t key_size = uws_req_get_header(request, "sec-websocket-key", strlen("sec-websocket-key"), &key);
  char *path = strndup(url, url_size);
  if (!path) abort();
  uws_res_upgrade(NO_TLS, response, path, key, key_size, "", 0, "", 0, context);
}

static void on_open(void *socket, void *app) {
  const char *path = uws_ws_get_user_data(NO_TLS, socket), *room = path + strnlen(path, PREFIX);
  if (strncmp(path, "/sub", PREFIX) == 0) uws_ws_subscribe(NO_TLS, socket, room, strlen(room));
}

static void on_message(void *socket, const char *bytes, size_t size, int opcode, void *app) {
  const char *path = uws_ws_get_user_data(NO_TLS, socket), *room = path + strnlen(path, PREFIX);
  uws_publish(NO_TLS, app, room, strlen(room), bytes, size, opcode, false);
  if (strncmp(path, "/ack", PREFIX) == 0) uws_ws_send(NO_TLS, socket, "ok", 2, TEXT);
}

static void on_close(void *socket, int code, const char *reason, size_t size, void *app) {
  free(uws_ws_get_user_data(NO_TLS, socket));
}

static void on_listen(void *listener, struct address address, void *data) {
  if (listener) return;
  fprintf(stderr, "uwebsockets: cannot listen on port %d\n", address.port);
  exit(1);
}

int main(int argc, char **argv) {
  if (argc != 2) {
    fprintf(stderr, "usage: uwebsockets PORT\n");
    return 64;
  }
  struct rlimit files;
  getrlimit(RLIMIT_NOFILE, &files);
  files.rlim_cur = files.rlim_max;
  setrlimit(RLIMIT_NOFILE, &files);
  struct behavior behavior = {
      .max_payload_length = 1 << 20, .max_backpressure = 16 << 20,
      .upgrade = on_upgrade, .open = on_open, .message = on_message, .close = on_close,
  };
  void *app = uws_create_app(NO_TLS, (struct tls_options){0});
  uws_ws(NO_TLS, app, "/*", behavior, app);
  struct address address = {.port = atoi(argv[1]), .host = "127.0.0.1"};
  uws_app_listen_with_config(NO_TLS, app, address, on_listen, NULL);
  uws_app_run(NO_TLS, app);
}
