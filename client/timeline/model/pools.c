/* Limits the rows that other accounts can make this device store without the user's consent or
 * knowledge. Each such row is charged to a pool (rows.c). A sender that exceeds its share loses its
 * oldest row, and a full pool takes from the sender that has the most, so a flood displaces itself
 * first. The chat messages of accepted conversations are in no pool. */
#include "client/timeline/model/consent.h"
#include "client/timeline/model/polls.h"
#include "client/timeline/model/pools.h"
#include "client/timeline/model/resend_rows.h"
#include "client/timeline/model/state.h"

/* Control messages of one kind, from one account to one message. Only one has an effect: the
 * latest, or polls_decisive_control(), which is kept in addition. */
#define CONTROLS_MAX 32

static const struct {
	uint64_t per_sender, total; /* bytes */
} limits[POOLS] = {
	/* Twice what the server holds for an account, so that catching up discards nothing. */
	[POOL_REQUESTS] = { 16 << 20, 128 << 20 },
	[POOL_ORPHANS] = { 4 << 20, 32 << 20 },
	[POOL_TOMBSTONES] = { 16 << 20, 128 << 20 },
};

static uint64_t usage(struct quipu *q, enum row_pool pool, uint64_t author)
{
	return db_scalar(q->db, "SELECT bytes FROM pool_usage WHERE pool = ? AND author = ?", "ii",
			 pool, author);
}

/* Returns the account that must lose a row, or 0. */
static uint64_t excess_author(struct quipu *q, enum row_pool pool, uint64_t author)
{
	if (usage(q, pool, author) > limits[pool].per_sender)
		return author;
	if (usage(q, pool, 0) <= limits[pool].total)
		return 0;
	return db_scalar(q->db,
			 "SELECT author FROM pool_usage INDEXED BY pool_usage_bytes"
			 " WHERE pool = ? AND author <> 0 ORDER BY bytes DESC",
			 "i", pool);
}

/* Deletes what was derived from a group change that is being discarded. */
static void forget_group_change(struct quipu *q, const struct msgrow *row)
{
	db_exec(q->db,
		"DELETE FROM group_admins INDEXED BY group_admins_revoked"
		" WHERE conversation = ? AND revoked = ?",
		"ii", row->conversation, row->id);
	resend_discard_floors(q, row->conversation, row->id);
}

bool pools_may_discard(struct quipu *q, const struct msgrow *row)
{
	struct summary s;

	if (row->pool != POOL_REQUESTS)
		return row->pool != POOL_NONE;
	summary_get(q, row->conversation, &s);
	return !timeline_is_accepted(q, s.id) &&
	       (row->flags & ROW_UNPLACED || message_is_request(q, &s, row->lamport));
}

/* The rows of an accepted conversation leave the pool only here, when they are about to go. */
static void discard_request(struct quipu *q, struct msgrow *row)
{
	if (!pools_may_discard(q, row)) {
		row->flags |= ROW_ACCEPTED;
		msgrow_update(q, row);
		return;
	}
	msgrow_erase_body(q, row);
	msgrow_delete(q, row);
	if (row->kind == QUIPU_MESSAGE_GROUP_CHANGE)
		forget_group_change(q, row);
	runtime_emit_change(q, QUIPU_EVENT_TIMELINE, row->conversation);
	if (!q->timeline->warned_of_requests)
		runtime_warn(
			q, QUIPU_ERR_DENIED, "requests-full",
			"unanswered message requests have reached their storage limit; discarding "
			"the oldest messages of the sender that has sent the most");
	q->timeline->warned_of_requests = true;
}

void pools_trim(struct quipu *q, enum row_pool pool, uint64_t author)
{
	struct msgrow row;
	uint64_t excess;

	while (pool && (excess = excess_author(q, pool, author)) &&
	       msgrow_get(q,
			  db_scalar(q->db,
				    "SELECT id FROM messages INDEXED BY messages_pool"
				    " WHERE pool <> 0 AND pool = ? AND author = ? ORDER BY id",
				    "ii", pool, excess),
			  &row)) {
		if (pool == POOL_REQUESTS)
			discard_request(q, &row);
		else
			msgrow_delete(q, &row);
	}
}

#define SIMILAR_CONTROLS                                                                   \
	" FROM messages INDEXED BY messages_target WHERE conversation = ? AND target <> 0" \
	" AND target = ? AND effect = ? AND author = ? AND identity = ?"                   \
	" ORDER BY position DESC, id DESC"

/* Only the latest edit of a message is visible. */
static void charge_superseded_edits(struct quipu *q, const struct msgrow *edit)
{
	struct msgrow row;

	while (msgrow_get(q,
			  db_scalar(q->db,
				    "SELECT id FROM (SELECT id, flags" SIMILAR_CONTROLS
				    " LIMIT -1 OFFSET 1)"
				    " WHERE NOT flags & ?",
				    "iiiiii", edit->conversation, edit->target, edit->effect,
				    edit->author, edit->identity, ROW_ORPHAN),
			  &row)) {
		row.flags |= ROW_ORPHAN;
		msgrow_update(q, &row);
	}
	pools_trim(q, POOL_ORPHANS, edit->author);
}

void pools_trim_controls(struct quipu *q, const struct msgrow *control)
{
	struct msgrow row;
	uint64_t kept;

	/* An export is within the limit, and its order hides which vote is decisive. */
	if (!control->target || control->author == q->account ||
	    (control->flags & ROW_IMPORTED && control->effect != EFFECT_EDIT))
		return;
	kept = polls_decisive_control(q, control);
	while (msgrow_get(q,
			  db_scalar(q->db,
				    "SELECT id FROM (SELECT id" SIMILAR_CONTROLS
				    " LIMIT 2 OFFSET ?) WHERE id <> ?",
				    "iiiiiii", control->conversation, control->target,
				    control->effect, control->author, control->identity,
				    CONTROLS_MAX, kept),
			  &row)) {
		msgrow_erase_body(q, &row);
		msgrow_delete(q, &row);
	}
	if (control->effect == EFFECT_EDIT)
		charge_superseded_edits(q, control);
}
