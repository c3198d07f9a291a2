/* Blocking REST calls that prepare accounts for a benchmark.
 *
 * Each function with an `e` returns 0, or an error code with `e` set. */
#ifndef QUIPU_TOOLS_QUIPU_BENCH_GENERATOR_SETUP_H
#define QUIPU_TOOLS_QUIPU_BENCH_GENERATOR_SETUP_H

#include "base/proto/group_rules.h"
#include "tools/lib/http_client.h"
#include "tools/quipu-bench/generator/users.h"

#define SETUP_LIST_EPOCH 1 /* of the device list from setup_identity() */

/* A persistent connection to one gateway, for one thread. It must not move in memory. */
struct setup_client {
	struct http_client http;
	char *url;
	unsigned retries; /* of a request after a transient error; 0 unless the caller sets it */
};

/* `gateway` is host:port, or a list of which the first is used. The client uses TLS if `ca` names
 * a file of trusted CAs, and plain HTTP if it is NULL. It connects on the first call. */
void setup_open(struct setup_client *client, const char *gateway, const char *ca);
void setup_close(struct setup_client *client);

/* What a device needs to sign group changes. */
struct setup_signer {
	struct sign_key key;
	struct devlist list;
};

/* Makes `owner` accept `other` as a contact, or block it. */
int setup_contact(struct setup_client *client, const struct user *owner, uint64_t other,
		  bool blocked, struct err *e);
/* Generates an identity key and publishes the account's first device list with it. */
int setup_identity(struct setup_client *client, const struct user *owner,
		   struct setup_signer *identity, struct err *e);
/* Signs and submits a change from groupstate_init_change(), and applies it to `state`. */
int setup_change(struct setup_client *client, const struct user *actor,
		 const struct setup_signer *identity, struct groupchange *c,
		 struct groupstate *state, struct err *e);
/* Creates a group of `owner` and n > 0 other members. They are admitted without keys, which
 * the server does not need. The state is written to `state`. */
int setup_group(struct setup_client *client, const struct user *owner,
		const struct setup_signer *identity, const struct user *members, unsigned n,
		struct groupstate *state, struct err *e);

#endif
