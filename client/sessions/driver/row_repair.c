/* Keeps a corrupt row of the key store from disabling the device.
 *
 * Rows that cannot be recreated, or that pin what the server must not change, are stored twice.
 * The spare copy has the same ciphertext and row key, in table number + SPARE_OFFSET. On opening,
 * every row is verified, and a corrupt or missing one is restored from the other copy.
 *
 * Sessions and sender keys change with every message and have no spare. The protocol replaces a
 * lost one: the next message starts a new session or key, or causes a request for retransmission.
 *
 * If both copies of a pin are lost, the server's next claim is not trusted until the user accepts
 * it. Only the loss of both copies of the device's identity prevents opening. */
#include "client/sessions/deferred.h"
#include "client/sessions/driver/row_repair.h"
#include "client/sessions/group_table.h"
#include "client/sessions/key_log.h"
#include "client/sessions/peers.h"

#include <string.h>

static bool is_spare(uint8_t table)
{
	return table >= SPARE_OFFSET && sessions_table_has_spare((uint8_t)(table - SPARE_OFFSET));
}

struct repair {
	struct session_manager *m;
	/* Intact rows go to m->rows. Spares are filed under the table of their original. */
	struct key_rows spares, corrupt;
};

static void sort_row(void *arg, const struct client_row *stored)
{
	struct repair *r = arg;
	struct client_row row = *stored;
	struct buf plain = BUF_INIT;

	if (row.table == KEYSTORE_UPLOAD)
		return; /* client/attachments/ owns this table */
	if (is_spare(row.table))
		row.table -= SPARE_OFFSET;
	if (sessions_decrypt_row(r->m->cfg.vault, &row, row.table, &plain))
		key_rows_put(&r->corrupt, stored);
	else if (row.table == KEYSTORE_DEFERRED)
		deferred_load(r->m, &plain);
	else if (sessions_table_is_cached(row.table))
		key_rows_put(is_spare(stored->table) ? &r->spares : &r->m->rows, &row);
	prim_wipe_buf(&plain);
}

static bool same_value(const struct client_row *a, const struct client_row *b)
{
	return a && b && a->len == b->len && memcmp(a->value, b->value, a->len) == 0;
}

static void report(struct session_manager *m, enum sessions_event_type type,
		   const struct client_row *row)
{
	bool names_account = row->table == KEYSTORE_PEER || row->table == KEYSTORE_SESSIONS ||
			     row->table == KEYSTORE_GROUP || row->table == KEYSTORE_SENDER_KEY;
	const char *content = sessions_table_content(row->table);

	sessions_emit(m, type, names_account ? row->id : m->cfg.account,
		      content ? content : "an unknown record");
}

static void restore_from_spare(void *arg, const struct client_row *spare)
{
	struct repair *r = arg;

	if (key_rows_get(&r->m->rows, spare->table, spare->id, spare->sub))
		return;
	sessions_write_row(r->m, spare);
	report(r->m, SESSIONS_EV_ROW_RESTORED, spare);
}

static void renew_spare(void *arg, const struct client_row *row)
{
	struct repair *r = arg;

	if (!sessions_table_has_spare(row->table) ||
	    same_value(row, key_rows_get(&r->spares, row->table, row->id, row->sub)))
		return;
	sessions_write_spare(r->m, *row);
	if (key_rows_get(&r->corrupt, row->table + SPARE_OFFSET, row->id, row->sub))
		report(r->m, SESSIONS_EV_ROW_RESTORED, row);
}

struct value_search {
	const struct client_row *row;
	bool found;
};

static void compare_value(void *arg, const struct client_row *row)
{
	struct value_search *search = arg;

	search->found |= same_value(search->row, row);
}

/* Returns true if the value is that of an intact row, so that only the row key was corrupt. */
static bool is_misplaced(const struct session_manager *m, const struct client_row *row)
{
	struct value_search search = { row, false };

	key_rows_each(&m->rows, compare_value, &search);
	return search.found;
}

static void compensate_loss(struct session_manager *m, const struct client_row *row)
{
	if (row->table == KEYSTORE_PEER && row->id != m->cfg.account) {
		/* The user may have verified the lost key, so treat the next one as changed. This
		 * account's own list needs no pin: it must contain this device's signed proof. */
		peers_store_entry(m, &(struct sessions_peer){ .account = row->id,
							      .flags = PEER_FLAG_VERIFIED |
								       PEER_FLAG_CHANGED });
	} else if (row->table == KEYSTORE_KEY_LOG) {
		key_log_on_row_lost(m);
	} else if (row->table == KEYSTORE_GROUP) {
		groups_request_changes(groups_find_or_add(m, row->id));
	}
}

static void discard_corrupt(void *arg, const struct client_row *stored)
{
	struct repair *r = arg;
	struct session_manager *m = r->m;
	struct client_row row = { stored->table, stored->id, stored->sub, NULL, 0 };

	if (is_spare(row.table))
		row.table -= SPARE_OFFSET;
	/* Skip a row that was restored, and a spare whose corrupt original is already listed. */
	if (key_rows_get(&m->rows, row.table, row.id, row.sub) ||
	    (row.table != stored->table && key_rows_get(&r->corrupt, row.table, row.id, row.sub)))
		return;
	sessions_write_row(m, &row);
	if (is_misplaced(m, stored))
		return;
	compensate_loss(m, &row);
	report(m, SESSIONS_EV_ROW_LOST, &row);
}

static bool identity_is_lost(const struct repair *r)
{
	return !key_rows_get(&r->m->rows, KEYSTORE_IDENTITY, 0, 0) &&
	       !key_rows_get(&r->spares, KEYSTORE_IDENTITY, 0, 0) &&
	       (key_rows_get(&r->corrupt, KEYSTORE_IDENTITY, 0, 0) ||
		key_rows_get(&r->corrupt, KEYSTORE_IDENTITY + SPARE_OFFSET, 0, 0));
}

int sessions_load_rows(struct session_manager *m, struct err *e)
{
	struct repair r = { .m = m };
	int rv = 0;

	key_rows_init(&r.spares);
	key_rows_init(&r.corrupt);
	m->cfg.store->ops->rows(m->cfg.store, sort_row, &r);
	if (identity_is_lost(&r)) {
		rv = err_set(e, ERR_CHECKSUM,
			     "cannot decrypt the key store: the key file does not match it, or the "
			     "device's identity is corrupt");
	} else {
		key_rows_each(&r.spares, restore_from_spare, &r);
		key_rows_each(&m->rows, renew_spare, &r);
		key_rows_each(&r.corrupt, discard_corrupt, &r);
	}
	key_rows_release(&r.spares);
	key_rows_release(&r.corrupt);
	return rv;
}
