/* Waking: the leader of a shard sees to it that devices which are not connected learn
 * that there is something for them (command.h).
 *
 *	records from T_WAKE's mark on -> a sleeper for each device that has not got them
 *	  the grace time is over, and no ack came, and nobody follows  -> wake_out.send()
 *	  -> what became of it, and the mark: TOLD
 *
 * Whatever dies, the next leader begins at the mark, with those that are late.  It sends
 * again what had no answer in the log yet; such a repeat has the same id, which follows
 * from shard, account, device and number, and carriers show it as the same alert.
 *
 * When (protocol.md 9, sleeper_call()):
 *	a message    `grace` after it was appended; the next one not within `again`
 *	a call       at once where nobody follows
 *	quiet ones   after `quiet`, all together
 * A device that is connected gets a minute to acknowledge, then its connection is taken
 * for dead.  A new leader waits until devices have found it (WAKE_SETTLE_MS). */
#ifndef QUIPU_PUSH_CONSUMER_H
#define QUIPU_PUSH_CONSUMER_H

#include "consensus/node_admin.h"
#include "push/fsm.h"

#include <stdbool.h>
#include <stdint.h>

#define WAKE_SLEEPERS_MAX 65536	     /* of a shard, in memory; the rest waits in the log */
#define WAKE_FLYING_MAX 2048	     /* of a node, with carriers */
#define WAKE_TOLD_MAX 512	     /* devices in one command */
#define WAKE_DEAD_MS 86400000	     /* since the first try, whatever `tries` says */
#define WAKE_TTL_MAX_S (28u * 86400) /* what carriers keep */

struct wake_config {
	uint64_t grace_ms, again_ms, quiet_ms;
	unsigned tries;
	/* 0: as below */
	uint64_t settle_ms, deaf_ms, retry_ms, retry_max_ms;
	uint64_t flying; /* WAKE_FLYING_MAX */
};
#define WAKE_SETTLE_MS 5000
#define WAKE_DEAF_MS 60000
#define WAKE_RETRY_MS 5000 /* the first; then twice as long each time */
#define WAKE_RETRY_MAX_MS 300000

/* As push.h has them; it lies above this folder. */
enum wake_outcome { WAKE_SENT, WAKE_GONE, WAKE_REFUSED, WAKE_LATER };

struct wake_job {
	const uint8_t *place; /* borrowed until done() or cancel() */
	uint32_t place_len;
	uint8_t id[16];
	bool urgent;
	uint32_t badge; /* messages that it has not got */
	uint32_t ttl_s;
	void (*done)(struct wake_job *j, enum wake_outcome o, uint32_t retry_ms, uint64_t gone_ms,
		     const char *why);
	void *priv; /* of who sends */
};

/* The way out; the owner joins it with push/push.h. */
struct wake_out {
	/* 0: done() comes once, later.  Else it does not: ERR_FULL: not now;
	 * ERR_NOT_FOUND: nobody wakes devices at such places. */
	int (*send)(struct wake_out *o, struct wake_job *j);
	void (*cancel)(struct wake_out *o, struct wake_job *j); /* no done() any more */
};

/* The same for the same number, whoever leads.  To who does not know the salt
 * (machine_sleeper) it says nothing. */
void wake_id(const uint8_t salt[16], uint32_t shard, uint64_t account, uint32_t device, uint64_t n,
	     uint8_t id[16]);

struct node;

/* From now on, by this way, which is borrowed; NULL: no more, and what is with carriers is
 * given up.  Before the first call nobody is woken, and the log waits. */
void node_wake_by(struct node *n, struct wake_out *out, const struct wake_config *cfg);

struct wake_info {
	uint32_t shards; /* with something to do */
	uint32_t sleepers, flying;
	uint64_t lag_ms; /* how long the one that waits longest has been due */
};
void node_wake_info(struct node *n, struct wake_info *out);

#endif
