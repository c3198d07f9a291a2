/* Submits the checkpoints of the shards that this node leads, and with shard 0 those of the key
 * transparency log, to outside witnesses (c2sp.org/tlog-witness), and stores their cosignatures.
 *
 * A witness cosigns a checkpoint only if it extends the previous one that the witness saw. A
 * verifier that requires witnesses therefore cannot be shown a fork, even by all nodes together.
 * Call the functions from the node's event loop. */
#ifndef QUIPU_SERVICES_WITNESS_WITNESS_H
#define QUIPU_SERVICES_WITNESS_WITNESS_H

#include "base/proto/msglog.h"

#define WITNESS_URL_MAX 256 /* bytes, including the NUL */

struct conf;
struct node;
struct witness_clients;

struct witness_config {
	unsigned n;
	struct witness_server {
		struct note_key key;
		char url[WITNESS_URL_MAX]; /* of its add-checkpoint endpoint */
	} witness[MSGLOG_WITNESSES_MAX];
};

/* Parses witness.servers and checks the related settings. Returns 0 or ERR_CONFIG. */
int witness_config_parse(struct witness_config *out, const struct conf *conf, struct err *e);

/* Starts submitting. Sets *out to NULL if no witness is configured. `loop` is a uv_loop_t; it and
 * `conf` are borrowed. Returns 0, ERR_CONFIG or ERR_IO. */
int witness_clients_start(struct witness_clients **out, struct node *node, void *loop,
			  const struct conf *conf, const struct sign_key *log_key, struct err *e);

/* Cancels all submissions and frees the clients. Accepts NULL. */
void witness_clients_stop(struct witness_clients *clients);

#endif
