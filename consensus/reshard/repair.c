/* An unsafe recovery can rewind the source, the target and the metadata shard to different steps of
 * a slot move. The state of a shard proves that the other two had taken certain steps, so its
 * leader proposes those again. A shard that has not lost a step ignores the repetition. */
#include "base/server/logf.h"
#include "consensus/fsm/move_queue.h"
#include "consensus/fsm/transfer.h"
#include "consensus/reshard/export.h"
#include "consensus/reshard/repair.h"

#include <inttypes.h>
#include <string.h>

/* A list of steps ends with op 0. If a step is refused, the repair starts again. */
struct repair_step {
	enum { METADATA, SOURCE, TARGET } shard;
	enum move_op op;
	unsigned phase;
};

static const struct repair_step requeue = { METADATA, MOVE_OP_ADD, 0 };
static const struct repair_step inspect_copy = { TARGET, MOVE_OP_OPEN, 0 };

static const struct repair_step after_import[] = {
	{ SOURCE, MOVE_OP_ADVANCE, TRANSFER_FROZEN },
	{ SOURCE, MOVE_OP_ADVANCE, TRANSFER_RELEASED },
	{ METADATA, MOVE_OP_REPORT, MOVE_PURGING },
	{ SOURCE, MOVE_OP_ADVANCE, TRANSFER_FROZEN }, /* refused until the source has finished */
	{ TARGET, MOVE_OP_ADVANCE, TRANSFER_NONE },
	{ METADATA, MOVE_OP_REPORT, MOVE_DONE },
	{ 0 },
};
static const struct repair_step after_release[] = {
	{ TARGET, MOVE_OP_ADVANCE, TRANSFER_SETTLING },
	{ 0 },
};
static const struct repair_step after_purge[] = {
	{ TARGET, MOVE_OP_ADVANCE, TRANSFER_SETTLING },
	{ METADATA, MOVE_OP_REPORT, MOVE_PURGING },
	{ TARGET, MOVE_OP_ADVANCE, TRANSFER_NONE },
	{ METADATA, MOVE_OP_REPORT, MOVE_DONE },
	{ 0 },
};
static const struct repair_step cancel[] = {
	{ SOURCE, MOVE_OP_ADVANCE, TRANSFER_CANCELLING },
	{ TARGET, MOVE_OP_ADVANCE, TRANSFER_DISCARDING },
	{ METADATA, MOVE_OP_REPORT, MOVE_CANCELLED },
	{ 0 },
};
static const struct repair_step nothing[] = { { 0 } };

uint32_t move_repair_request(const struct move_repair *r, struct fsm *m, struct move_cmd *c)
{
	const struct slot_transfer *t = &m->slots->transfer;

	*c = (struct move_cmd){ .id = t->id,
				.token = t->id,
				.source = t->source,
				.target = t->target,
				.offset = U53_MAX,
				.change = UINT64_MAX,
				.lamport = store_meta(m->store)->clock };
	if (!r->step)
		return 0;
	c->op = r->step->op;
	c->phase = r->step->phase;
	if (c->op == MOVE_OP_ADD || c->op == MOVE_OP_OPEN) {
		c->data = bytes_of(t->slots.bits, sizeof t->slots.bits);
	}
	return r->step->shard == SOURCE ? t->source : r->step->shard == TARGET ? t->target : 0;
}

static void report_unrepaired(const struct slot_transfer *t, const char *reason)
{
	log_event(LOG_ERROR, "slot_move_unrepaired",
		  "move=%" PRIu64 " source=%u target=%u reason=%s", t->id, t->source, t->target,
		  log_quote(reason));
}

/* Returns the steps that follow from the queue of moves, or NULL to wait. */
static const struct repair_step *plan_from_queue(struct move_repair *r, const struct fsm *m,
						 const struct fsm_result *result)
{
	const struct slot_transfer *t = &m->slots->transfer;
	bool has_slots = !slot_sets_overlap(&m->slots->absent, &t->slots);
	struct slot_move move = { 0 };
	struct moves_result listing;

	if (!moves_result_get(&listing, result->data, result->len))
		return NULL;
	while (move.id < t->id && listing.moves.len)
		if (!slot_move_next(&listing.moves, &move))
			return NULL;
	if (move.id > t->id || t->source == t->target)
		return nothing; /* ended long ago, or was cancelled before it reached this shard */
	if (move.id + 1 == t->id)
		return &requeue;
	if (move.id < t->id) {
		report_unrepaired(t, "waiting for an earlier move that the queue has lost");
		return NULL;
	}
	if (move.source != t->source || move.target != t->target ||
	    memcmp(&move.slots, &t->slots, sizeof t->slots)) {
		report_unrepaired(t, "the queue has given its ID to another move");
		return nothing;
	}
	if (move.created_ms > r->recovered_ms && move.token != t->id)
		return nothing; /* requested after the recovery */
	r->table_changed = move.phase == MOVE_PURGING || move.phase == MOVE_DONE;
	if (m->shard == t->target)
		return has_slots ? after_import : nothing;
	return has_slots && !transfer_is_copying(m) ? cancel : &inspect_copy;
}

/* Returns the source's steps, given the target's response to MOVE_OP_OPEN. */
static const struct repair_step *plan_from_copy(struct move_repair *r, const struct fsm *m,
						const struct fsm_result *opened)
{
	const struct slot_transfer *t = &m->slots->transfer;
	struct move_result open = { 0 };
	bool importing = !opened->status;
	struct exporter copy = { 0 };

	if (importing && !move_result_get(&open, opened->data, opened->len))
		return NULL;
	if (transfer_is_copying(m)) {
		if (!importing || !open.position.len ||
		    (r->table_changed && t->phase == TRANSFER_FROZEN))
			return nothing;
		if (r->table_changed)
			report_unrepaired(t, "the slot table names a target that lacks the slots");
		return cancel; /* the copy may contain writes that the source has lost */
	}
	if (t->phase == TRANSFER_RELEASED) {
		r->resend = importing;
		return importing ? nothing : after_release;
	}
	if (!slot_sets_overlap(&m->slots->absent, &t->slots))
		return cancel;
	if (!importing || (exporter_resume(&copy, open.position.data, open.position.len) &&
			   exporter_caught_up(&copy, m)))
		return after_purge;
	report_unrepaired(t, "the target has lost rows that the source has deleted");
	return nothing;
}

bool move_repair_response(struct move_repair *r, struct fsm *m, const struct fsm_result *result)
{
	if (r->step == &inspect_copy && (!result->status || result->status == FSM_WRONG_STATE))
		r->step = plan_from_copy(r, m, result);
	else if (result->status || r->step == &requeue)
		r->step = NULL;
	else if (!r->step)
		r->step = plan_from_queue(r, m, result);
	else
		r->step++;
	r->done = r->step && !r->step->op;
	return r->step != NULL;
}
