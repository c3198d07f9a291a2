/* What all files of the session manager (manager.h) share. A file sees the state of another part
 * only if it includes that part's header.
 *
 * This directory holds the state and its storage. groups/ builds the group protocol on it. driver/
 * is on top, and reacts to the delivery engine, to timers and to HTTP responses. */
#ifndef QUIPU_CLIENT_SESSIONS_MANAGER_IMPL_H
#define QUIPU_CLIENT_SESSIONS_MANAGER_IMPL_H

#include "base/map.h"
#include "client/sessions/key_store.h"

#define DAY_MS 86400000ull

struct session_manager {
	struct delivery_cipher cipher; /* must be first */
	struct sessions_config cfg;
	struct delivery_engine *engine; /* NULL until sessions_attach() */
	struct sessions_counts counts;
	struct buf ciphertext, keys, own_keys; /* storage for the last envelope built */

	struct key_rows rows;		   /* encrypted copy of the cached tables (key_store.h) */
	struct map peers;		   /* account ID -> struct sessions_peer */
	bool count_strangers;		   /* there may be too many among them */
	uint64_t removals_check_us;	   /* when removals_poll() next has work */
	struct map groups;		   /* group ID -> struct sessions_group */
	struct groupchange_cache *signers; /* NULL until a group change is verified */
	struct own_keys *own;
	struct pinned_key_log *log;
	struct account_state *account;
	struct inbound *inbound;
	struct deferred *deferred;
	struct in_flight *in_flight;
	struct sessions_request *request; /* the one that is being built or handled */
};

static inline uint64_t sessions_now_ms(const struct session_manager *m)
{
	return clock_wall_ms(m->cfg.clock);
}

static inline void sessions_emit(struct session_manager *m, enum sessions_event_type type,
				 uint64_t account, const char *reason)
{
	const struct sessions_event ev = { .type = type, .account = account, .reason = reason };

	if (m->cfg.event)
		m->cfg.event(m->cfg.arg, &ev);
}

#endif
