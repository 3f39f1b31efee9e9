// The driver of ZooKeeper's C client. `Library` in clients.py describes the protocol.
#include <semaphore.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <zookeeper/zookeeper.h>

static char data[1 << 20];
static sem_t completed;

static void on_completion(int code, const void *result) {
    *(int *)result = code;
    sem_post(&completed);
}

static long long execute(zhandle_t *client, const char *op, const char *path, int size) {
    if (!strcmp(op, "create")) return zoo_create(client, path, data, size, &ZOO_OPEN_ACL_UNSAFE, 0, NULL, 0);
    if (!strcmp(op, "set")) return zoo_set(client, path, data, size, -1);
    if (!strcmp(op, "session")) return zoo_client_id(client)->client_id;
    if (!strcmp(op, "size")) {
        size = sizeof data;
        int code = zoo_get(client, path, 0, data, &size, NULL);
        return code ? code : size;
    }

    char created[256];
    zoo_op_t ops[3];
    zoo_op_result_t results[3];
    zoo_check_op_init(&ops[0], "/", -1);
    zoo_create_op_init(&ops[1], path, data, size, &ZOO_OPEN_ACL_UNSAFE, 0, created, sizeof created);
    zoo_check_op_init(&ops[2], "/", -1);
    if (!strcmp(op, "multi")) return zoo_multi(client, 3, ops, results);
    if (!strcmp(op, "async-multi")) {
        int result, code = zoo_amulti(client, 3, ops, results, on_completion, &result);
        if (code) return code;
        sem_wait(&completed);
        return result;
    }
    exit(2);
}

int main(int argc, char **argv) {
    zhandle_t *client = zookeeper_init(argv[1], NULL, 30000, NULL, NULL, 0);
    sem_init(&completed, 0, 0);

    char op[16], path[256];
    int size;
    while (scanf("%15s %255s %d", op, path, &size) == 3) {
        printf("%lld\n", execute(client, op, path, size));
        fflush(stdout);
    }
}
