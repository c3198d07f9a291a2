/* Disappearing messages. Each device erases a message, with its edits and reactions, when the
 * message's timer expires.
 *
 * The timer is part of the content, and sessions_send() sets it from the conversation. The timer
 * of a sent message starts when the server accepts it. That of a received message starts when any
 * device of the account reads it, or at the server's timestamp if the message also has a
 * server-side TTL. Every process erases the expired messages before it reads any.
 *
 * Expiry cannot be enforced on a device that is switched off, or against a recipient that makes
 * a copy. */
#include "client/timeline/exchange/unsupported.h"
#include "client/timeline/expiry.h"
#include "client/timeline/model/controls.h"
#include "client/timeline/model/pools.h"

uint64_t expiry_next_ms(struct quipu *q)
{
	return db_scalar(q->db,
			 "SELECT expires_ms FROM messages INDEXED BY messages_expiry"
			 " WHERE expires_ms <> 0 ORDER BY expires_ms",
			 "");
}

static uint64_t next_expired(struct quipu *q, uint64_t now_ms)
{
	return db_scalar(q->db,
			 "SELECT id FROM messages INDEXED BY messages_expiry"
			 " WHERE expires_ms <> 0 AND expires_ms <= ?",
			 "i", now_ms);
}

/* Begins the write transaction only if a message has expired. */
static void expiry_erase_due(struct quipu *q)
{
	uint64_t now_ms = clock_wall_ms(q->clock), announced = 0;
	struct msgrow row;

	if (!next_expired(q, now_ms) || !db_write(q->db))
		return;
	while (msgrow_get(q, next_expired(q, now_ms), &row)) {
		if (row.lane == LANE_HIDDEN) {
			msgrow_delete(q, &row);
			continue;
		}
		controls_erase(q, &row, false);
		msgrow_make_tombstone(q, &row);
		pools_trim(q, row.pool, row.author);
		if (row.conversation != announced)
			expiry_announce(q, row.conversation);
		announced = row.conversation;
	}
}

int expiry_enter(struct quipu *q, unsigned needs, struct quipu_error *error)
{
	int rv = runtime_enter(q, needs, error);

	if (rv)
		return rv;
	expiry_erase_due(q);
	unsupported_decode(q);
	return QUIPU_OK;
}
