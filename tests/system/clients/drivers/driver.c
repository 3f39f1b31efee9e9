// The driver of ZooKeeper's C client. `Driver` in driver.py describes the protocol.
#include <pthread.h>
#include <semaphore.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <zookeeper.h>

static zhandle_t *handle;
// A pipe with a line for each event.
static int events[2];
static sem_t completed, lock_changed;
static int pipeline_code;
static char lock_path[256], lock_node[256];

static char *read_file(const char *path) {
    char *text = calloc(1, 1024);
    FILE *file = fopen(path, "r");
    if (!file || !fgets(text, 1024, file)) exit(2);
    fclose(file);
    return text;
}

static zhandle_t *new_client(void) {
    char login[2048], *servers = read_file("bundle/secureConnectString");
    snprintf(login, sizeof login, "%s:%s", read_file("bundle/username"), read_file("bundle/password"));
#include "connect.c"
    return client;
}

static void on_event(zhandle_t *client, int type, int state, const char *path, void *context) {
    if (type == ZOO_CHANGED_EVENT) dprintf(events[1], "changed %s\n", path);
    if (type == ZOO_DELETED_EVENT) dprintf(events[1], "deleted %s\n", path);
    if (type == ZOO_CHILD_EVENT) dprintf(events[1], "children %s\n", path);
}

static void on_stat(int code, const struct Stat *stat, const void *context) {
    if (code) pipeline_code = code;
    sem_post(&completed);
}

static void on_data(int code, const char *data, int size, const struct Stat *stat, const void *context) {
    on_stat(code, stat, context);
}

static int pipeline(const char *path) {
    pipeline_code = 0;
    for (int i = 0; i < 50; i++) {
        if (zoo_aset(handle, path, "x", 1, -1, on_stat, NULL) || zoo_aget(handle, path, 0, on_data, NULL)) exit(2);
    }
    for (int i = 0; i < 100; i++) sem_wait(&completed);
    return pipeline_code;
}

static void on_lock_event(zhandle_t *client, int type, int state, const char *path, void *context) {
    if (type != ZOO_SESSION_EVENT) sem_post(&lock_changed);
}

// The library has no lock, so this is the usual recipe: the lowest sequential node holds it.
static void *acquire(void *unused) {
    char prefix[300];
    snprintf(prefix, sizeof prefix, "%s/lock-", lock_path);
    int code = zoo_create(handle, prefix, "", 0, &ZOO_OPEN_ACL_UNSAFE, ZOO_EPHEMERAL_SEQUENTIAL, lock_node, sizeof lock_node);

    struct String_vector names;
    while (!code && !(code = zoo_wget_children(handle, lock_path, on_lock_event, NULL, &names))) {
        int earlier = 0;
        for (int i = 0; i < names.count; i++) earlier += strcmp(names.data[i], strrchr(lock_node, '/') + 1) < 0;
        deallocate_String_vector(&names);
        if (!earlier) break;
        sem_wait(&lock_changed);
    }
    dprintf(events[1], "%s %s\n", code ? "error" : "locked", code ? zerror(code) : lock_path);
    return NULL;
}

static int execute(const char *op, const char *path) {
    char data[16];
    int size = sizeof data;
    struct String_vector names;
    pthread_t thread;

    if (!strcmp(op, "session")) return zoo_exists(handle, path, 0, NULL);
    if (!strcmp(op, "create")) return zoo_create(handle, path, "", 0, &ZOO_OPEN_ACL_UNSAFE, 0, NULL, 0);
    if (!strcmp(op, "ephemeral")) return zoo_create(handle, path, "", 0, &ZOO_OPEN_ACL_UNSAFE, ZOO_EPHEMERAL, NULL, 0);
    if (!strcmp(op, "set")) return zoo_set(handle, path, "x", 1, -1);
    if (!strcmp(op, "delete")) return zoo_delete(handle, path, -1);
    if (!strcmp(op, "watch") || !strcmp(op, "subscribe")) return zoo_wget(handle, path, on_event, NULL, data, &size, NULL);
    if (!strcmp(op, "watch-children")) return zoo_wget_children(handle, path, on_event, NULL, &names);
    if (!strcmp(op, "pipeline")) return pipeline(path);
    if (!strcmp(op, "unlock")) return zoo_delete(handle, lock_node, -1);
    if (strcmp(op, "lock")) exit(2);
    strcpy(lock_path, path);
    return pthread_create(&thread, NULL, acquire, NULL);
}

int main(void) {
    if (pipe(events) || sem_init(&completed, 0, 0) || sem_init(&lock_changed, 0, 0)) return 2;
    FILE *event_lines = fdopen(events[0], "r");
    setlinebuf(stdout);
    handle = new_client();

    char op[16], path[256], line[512];
    while (scanf("%15s %255s", op, path) == 2) {
        int code;
        if (!strcmp(op, "event")) fputs(fgets(line, sizeof line, event_lines), stdout);
        else if ((code = execute(op, path))) printf("error %s (%d)\n", zerror(code), code);
        else if (!strcmp(op, "session")) printf("%llx\n", (unsigned long long)zoo_client_id(handle)->client_id);
        else puts("ok");
    }
    return zookeeper_close(handle);
}
