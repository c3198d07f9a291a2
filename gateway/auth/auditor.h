/* The auditor gate authenticates the readers of the log and limits their read rate. A gateway has
 * one, which HTTP and Kafka share: http_env.auditors, or gateway_auditors().
 *
 * The gate caches the whole credential table of shard 0 (services/audit/auditors.h). A valid
 * credential passes at once while the cache is younger than AUDITOR_CACHE_MS. Any other check
 * waits for the next refresh. All waiting checks share one query, and queries are at least
 * AUDITOR_REFRESH_MIN_MS apart, so guesses neither load shard 0 nor delay a valid auditor.
 *
 * A reader is served in three steps:
 *
 *   auditor_check()         before every request, also on an authenticated connection
 *   auditor_read_wait_ms()  before reading from a shard
 *   auditor_read_charge()   when the size of the response is known
 *
 * Call all functions from the gateway's event loop. */
#ifndef QUIPU_GATEWAY_AUTH_AUDITOR_H
#define QUIPU_GATEWAY_AUTH_AUDITOR_H

#include "base/list.h"
#include "services/audit/auditors.h"

#include <stddef.h>
#include <stdint.h>

#define AUDITOR_CACHE_MS 1500	   /* longest time for which a revoked credential still passes */
#define AUDITOR_REFRESH_MIN_MS 100 /* between two queries of one gateway */
#define AUDITOR_READ_COST_MIN 4096 /* bytes charged for a smaller response */
#define AUDITOR_CHECK_PENDING 1

struct auditor_gate;
struct conf;
struct router;

/* The credential that a client presented. It is a plain value without the secret, so a connection
 * can keep it for later checks. */
struct auditor {
	char name[AUDITOR_NAME_MAX + 1]; /* safe to log; empty if the name was malformed */
	uint8_t secret_hash[32];
};

/* Fills in `out` from untrusted bytes of any length. A malformed name fails every check. */
void auditor_init(struct auditor *out, const void *name, size_t name_len, const void *secret,
		  size_t secret_len);

enum auditor_verdict {
	AUDITOR_ALLOWED = 0,
	/* The credential is unknown, wrong, revoked or expired, or predates a restore. */
	AUDITOR_DENIED = 2,
	/* Shard 0 did not respond within the router's timeout. The client should retry. */
	AUDITOR_UNAVAILABLE = 3,
};

/* One check, in memory that the caller owns. Zero it, and then set the first three fields. */
struct auditor_check {
	struct auditor auditor;
	/* May free the check, and may start or cancel any check. */
	void (*cb)(struct auditor_check *check, enum auditor_verdict verdict);
	void *arg;
	struct list link; /* private */
};

/* Checks check->auditor, comparing secrets in constant time. Returns AUDITOR_ALLOWED without
 * calling check->cb, or AUDITOR_CHECK_PENDING. In the latter case the callback runs exactly once,
 * after this function has returned, unless the check is canceled. A check that is not pending can
 * be started again. */
int auditor_check(struct auditor_gate *gate, struct auditor_check *check);

/* Cancels a pending check without calling its callback. Does nothing to a check that is zeroed or
 * has completed. */
void auditor_check_cancel(struct auditor_check *check);

/* Returns 0 if an allowed auditor may read now, or else the milliseconds until it may. The limits
 * are audit.read_rate for each auditor and audit.node_read_rate for all of them together. */
uint64_t auditor_read_wait_ms(struct auditor_gate *gate, const struct auditor *auditor);

/* Charges a response of `bytes`, but at least AUDITOR_READ_COST_MIN, to both limits, which may go
 * into debt. Returns the new value of auditor_read_wait_ms(). */
uint64_t auditor_read_charge(struct auditor_gate *gate, const struct auditor *auditor,
			     size_t bytes);

/* Functions for the gateway. */

/* Borrows `router` until auditor_gate_free(), which drops pending checks and accepts NULL. */
struct auditor_gate *auditor_gate_new(struct router *router, const struct conf *conf);
void auditor_gate_free(struct auditor_gate *gate);
/* Returns the monotonic time at which auditor_gate_tick() is due, or UINT64_MAX. */
uint64_t auditor_gate_deadline_ms(const struct auditor_gate *gate);
void auditor_gate_tick(struct auditor_gate *gate);

#endif
