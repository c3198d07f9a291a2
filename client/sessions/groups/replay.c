/* Keeps a group's recent changes, and offers them to the server. See replay.h.
 *
 * A KEYSTORE_SEALED_CHANGE row is: epoch u32, seal, change. */
#include "client/sessions/groups/replay.h"

#include "base/minmax.h"
#include "client/sessions/directory.h"
#include "client/sessions/groups/forks.h"
#include "client/sessions/groups/history.h"
#include "client/sessions/in_flight.h"

#include <inttypes.h>
#include <stdio.h>

#define UNACCEPTED_CHANGES_MAX 16 /* anyone can add this account to a group */
#define ROW_HEADER_LEN (4 + GROUPCHANGE_SEAL_LEN)

/* ---- Storage ----------------------------------------------------------------------------- */

/* Only the server can verify the seal, and a false one harms nothing but its own recovery. */
void replay_keep(struct session_manager *m, const struct sessions_group *g, struct bytes change,
		 struct bytes seal)
{
	struct buf row = BUF_INIT;
	struct groupchange c;

	if (seal.len != GROUPCHANGE_SEAL_LEN ||
	    groupchange_decode(&c, change.data, change.len, NULL) || c.group != g->group ||
	    c.epoch > g->state.epoch || g->state.epoch - c.epoch >= REPLAY_CHANGES_MAX ||
	    forks_hash_differs(m, g, c.epoch, c.hash) ||
	    (c.epoch > UNACCEPTED_CHANGES_MAX && groups_origin(m, g) != ORIGIN_MEMBER))
		return;
	buf_u32(&row, c.epoch);
	buf_put(&row, seal.data, seal.len);
	buf_put(&row, change.data, change.len);
	sessions_row_put(m, KEYSTORE_SEALED_CHANGE, g->group, c.epoch % REPLAY_CHANGES_MAX,
			 row.data, row.len);
	buf_release(&row);
}

struct keeper {
	struct session_manager *sessions;
	const struct sessions_group *group;
	struct buf seals; /* one per change */
	size_t next;
};

static void keep_next(void *arg, const void *change, size_t n)
{
	struct keeper *k = arg;

	if (k->next + GROUPCHANGE_SEAL_LEN <= k->seals.len)
		replay_keep(k->sessions, k->group, bytes_of(change, n),
			    bytes_of(k->seals.data + k->next, GROUPCHANGE_SEAL_LEN));
	k->next += GROUPCHANGE_SEAL_LEN;
}

void replay_keep_page(struct session_manager *m, const struct sessions_group *g, struct bytes page)
{
	struct keeper k = { m, g, BUF_INIT, 0 };
	bool complete;

	if (!directory_parse_seals(page, "seals", &k.seals))
		directory_parse_changes((const char *)page.data, page.len, &complete, keep_next,
					&k);
	buf_release(&k.seals);
}

void replay_keep_submitted(struct session_manager *m, const struct sessions_group *g,
			   struct bytes response)
{
	struct keeper k = { m, g, BUF_INIT, 0 };

	if (!directory_parse_seals(response, "seal", &k.seals))
		directory_parse_change(m->request->body.data, m->request->body.len, keep_next, &k);
	buf_release(&k.seals);
}

void replay_forget(struct session_manager *m, const struct sessions_group *g)
{
	for (uint32_t sub = 0; sub <= min_u64(g->state.epoch, REPLAY_CHANGES_MAX - 1); sub++)
		sessions_row_put(m, KEYSTORE_SEALED_CHANGE, g->group, sub, NULL, 0);
}

/* ---- Requests ---------------------------------------------------------------------------- */

/* A device that was linked after a restore knows of none, but its fetch brings nothing new. */
void replay_on_mismatch(struct session_manager *m, struct sessions_group *g)
{
	if (sessions_is_after_restore(m) || g->replay.refused_epoch == g->state.epoch)
		groups_start_replay(m, g);
	g->replay.refused_epoch = g->state.epoch;
}

void replay_on_hold(struct session_manager *m, struct sessions_group *g)
{
	if (!g->pending || g->pending->held)
		return;
	g->pending->held = true;
	sessions_emit(m, SESSIONS_EV_GROUP_HELD, g->group, NULL);
}

bool replay_prepare_request(struct session_manager *m, struct sessions_group *g)
{
	uint32_t epoch = g->replay.epoch ? g->replay.epoch : g->state.epoch;
	struct buf row = BUF_INIT;

	g->replay.wanted = g->replay.wanted &&
			   !sessions_row_get(m, KEYSTORE_SEALED_CHANGE, g->group,
					     epoch % REPLAY_CHANGES_MAX, &row) &&
			   row.len > ROW_HEADER_LEN && get_u32(row.data) == epoch;
	if (g->replay.wanted) {
		m->request->group_epoch = epoch;
		buf_clear(&m->request->body);
		directory_encode_replay(
			&m->request->body,
			bytes_of(row.data + ROW_HEADER_LEN, row.len - ROW_HEADER_LEN), row.data + 4,
			m->engine ? delivery_lamport(m->engine) : 0);
		snprintf(m->request->path, sizeof m->request->path,
			 "/v1/groups/%016" PRIx64 "/replay", g->group);
	}
	buf_release(&row);
	return g->replay.wanted;
}

bool replay_on_response(struct session_manager *m, struct sessions_group *g, unsigned status,
			struct bytes body)
{
	uint32_t offered = m->request->group_epoch, reached;
	bool was_first = !g->replay.epoch, blocked;

	if (client_status_is_transient(status))
		return false;
	if (m->request->outdated)
		return true;
	if (directory_is_problem((const char *)body.data, body.len, "/problems/group-history")) {
		g->replay.wanted = false;
		groups_reject_history(m, g, "the server continues a group from an earlier state");
		return true;
	}
	/* A refusal, as of a seal under a former log key, leaves the replay to other members. */
	if (status != 200 || directory_parse_replay(body, &reached, &blocked)) {
		g->replay.wanted = false;
		return true;
	}
	g->replay.epoch = reached < g->state.epoch ? reached + 1 : 0;
	g->replay.wanted = g->replay.epoch || blocked;
	if (blocked)
		replay_on_hold(m, g);
	/* The server must not keep the device busy by forgetting what it has accepted. */
	return !blocked && (reached >= offered || was_first);
}
