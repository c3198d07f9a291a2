/* Writing to somebody accepts them: the sender's shard is told, beside the send, or their
 * answer would come as a stranger's.  This remembers whom it was told of, so that it is
 * not told with every message; what is forgotten here is only told again. */
#ifndef QUIPU_GATEWAY_AUTO_ACCEPT_H
#define QUIPU_GATEWAY_AUTO_ACCEPT_H

#include "gateway/route.h"

#define MET_PAIRS 16384
#define MET_MS 600000 /* a pair is remembered so long */

struct met {
	uint64_t seed;
	struct met_pair {
		uint64_t key, until_ms;
	} at[MET_PAIRS];
};

struct contact;

/* `account` sends something that people read to `to`, from this device. */
void met_send(struct met *m, struct route *r, uint64_t account, uint32_t device, uint32_t epoch,
	      uint64_t to);
/* A command (services/account/contact.h) whose answer nobody waits for, of an account with such
 * rules. */
void met_tell(struct met *m, struct route *r, uint64_t account, uint32_t device,
	      const struct contact *x);
/* The account has changed how it stands to `to`, or its settings. */
void met_forget(struct met *m, uint64_t account, uint64_t to);

#endif
