/* Devices that write letters to each other, with the shard that keeps their prekeys
 * played by a few lines: for tests of client/e2ee/.  A pal's rows go through their bytes
 * after each change, as a store would have them, unless `lazy`. */
#ifndef QUIPU_TESTS_LIB_E2EE_DEVICE_H
#define QUIPU_TESTS_LIB_E2EE_DEVICE_H

#include "client/e2ee/envelope.h"

enum { PALS_MAX = 4 };
#define PAL_NOW 1800000000000ull /* some day in 2027 */

struct pal {
	unsigned number; /* in the world, from 0 */
	struct device_identity self;
	struct remote_device peer; /* as the others see it */
	struct keyring keyring;
	struct prekeys shard; /* what the shard hands out */
	unsigned next_one, next_kem;
	struct session_set sessions[PALS_MAX]; /* with pal n */
	struct rand *rand, own_rand;
	uint64_t now_ms;
	bool lazy;
};

/* A letter on its way to one device. */
struct mail {
	unsigned from, to;
	enum e2ee_message_kind kind;
	struct buf key, body;
};

void pal_init(struct pal *p, unsigned number, unsigned suites, uint64_t seed);
void pal_release(struct pal *p);
/* Make prekeys that are missing, publish them, drop old ones. */
void pal_tend(struct pal *p);
/* The shard has few one-time keys left; without any, suite 1 begins no session. */
bool pal_runs_low(const struct pal *p);
/* What the shard answers to a take: one-time keys go by ascending id, each once. */
void pal_hand_out(struct pal *of, enum suite suite, struct prekey_bundle *b);
/* Take prekeys of `of` as the shard hands them out, and begin a session. */
int pal_begin(struct pal *p, struct pal *of, struct err *e);
/* Close a content for one or more pals; out[i] is for to[i].  NULL: an empty message. */
int pal_write(struct pal *p, struct pal *const *to, unsigned n, const char *text, struct mail *out,
	      struct err *e);
int pal_read(struct pal *p, const struct pal *from, const struct mail *m,
	     struct envelope_plaintext *opened, struct err *e);
void mail_release(struct mail *m);

#endif
