/* Reads the account state and the states of groups in any client process. The holder of the device
 * lock has them in its session manager, and other processes decode them from the key store. */
#include "client/runtime/runtime_impl.h"
#include "client/sessions/account_state.h"
#include "client/sessions/key_store.h"

struct key_views {
	struct crdt account_state;
	bool account_state_loaded;
	struct groupstate *group_state; /* the latest result */
};

void key_views_open(struct quipu *q)
{
	q->runtime->views = runtime_alloc(q, sizeof *q->runtime->views);
	crdt_init(&q->runtime->views->account_state);
}

void key_views_close(struct quipu *q)
{
	crdt_release(&q->runtime->views->account_state);
}

void key_views_invalidate(struct quipu *q)
{
	q->runtime->views->account_state_loaded = false;
}

static void collect_row(void *arg, const struct client_row *row)
{
	key_rows_put(arg, row);
}

const struct crdt *runtime_account_state(struct quipu *q)
{
	struct key_views *v = q->runtime->views;
	struct key_rows rows;

	if (q->sessions)
		return account_state_get(q->sessions);
	if (v->account_state_loaded)
		return &v->account_state;
	key_rows_init(&rows);
	/* Pending deltas come first. If the holder merges one in between, it is applied twice,
	 * which is harmless, rather than missed. */
	db_store_rows(q->db, KEYSTORE_PENDING_DELTA, DB_ANY_ID, collect_row, &rows);
	db_store_rows(q->db, KEYSTORE_ACCOUNT_STATE, DB_ANY_ID, collect_row, &rows);
	crdt_release(&v->account_state);
	account_state_read(&v->account_state, &rows, q->vault, NULL);
	key_rows_release(&rows);
	v->account_state_loaded = true;
	return &v->account_state;
}

static void read_group_row(void *arg, const struct client_row *row)
{
	struct quipu *q = arg;

	if (row->sub == 0 && sessions_read_group(q->vault, row, q->runtime->views->group_state))
		q->runtime->views->group_state->epoch = 0;
}

const struct groupstate *runtime_group_state(struct quipu *q, uint64_t group)
{
	struct key_views *v = q->runtime->views;

	if (q->sessions)
		return sessions_group_state(q->sessions, group);
	if (!v->group_state)
		v->group_state = runtime_alloc(q, sizeof *v->group_state);
	v->group_state->epoch = 0;
	if (group != DB_ANY_ID)
		db_store_rows(q->db, KEYSTORE_GROUP, group, read_group_row, q);
	return v->group_state->epoch ? v->group_state : NULL;
}

struct key_search {
	const struct vault *vault;
	struct sessions_peer_info *info;
};

static void on_contact_row(void *arg, const struct client_row *row)
{
	const struct key_search *s = arg;

	sessions_read_peer(s->vault, row, s->info);
}

void runtime_read_keys(struct quipu *q, uint64_t account, struct sessions_peer_info *info)
{
	struct key_search s = { q->vault, info };

	memset(info, 0, sizeof *info);
	if (q->sessions)
		sessions_get_peer(q->sessions, account, info);
	else if (account != DB_ANY_ID)
		db_store_rows(q->db, KEYSTORE_PEER, account, on_contact_row, &s);
}
