/* Transfers the primary role to a linked device (docs/internals/encryption.md).
 *
 *   1. The primary device sends an offer, which is useless without the list of step 3.
 *   2. The other device stores it, and confirms that.
 *   3. The primary device publishes a list that names the other as the next primary device.
 *   4. That device decrypts the offer, and publishes a list in which it is the primary device.
 *   5. The former primary device sees that list, and deletes its secrets.
 *
 * Steps 1 to 3 are one operation, which leaves nothing to undo if it is interrupted. Steps 4 and 5
 * follow from the device lists, so no message can be lost. The secrets of an offer are the backup's
 * state, with a varint length, and the state of the audits. */
#include "base/codec/big_endian.h"
#include "client/account/account.h"
#include "client/backup/run.h"
#include "client/history/transfer.h"
#include "client/quipu_devices.h"

#define ACTION "transfer the primary role"
#define PATIENCE_US 45000000 /* for the other device, in each of its steps */
#define OFFER_MAX 4096	     /* bytes */

/* IDs in DB_VALUE_PRIMARY_ROLE. Each value starts with the version of an offer (u64). */
enum { SENT_OFFER, RECEIVED_OFFER /* continues with that offer */ };

struct transfer {
	struct runtime_op op;
	uint32_t device;
	uint64_t version; /* of the offer; 0 until it is sent */
	struct devlist list;
	bool confirmed, committed;
	uint64_t deadline_us;
};

struct primary_role {
	struct transfer *transfer;
	struct {
		uint64_t version; /* 0 unless an offer is waiting to be checked */
		uint32_t sender;
		size_t len;
		uint8_t data[OFFER_MAX];
	} received;
};

/* Returns the version of the stored offer, or 0. */
static uint64_t load_offer(struct quipu *q, uint64_t id, struct buf *value)
{
	return !db_value_get(q->db, DB_VALUE_PRIMARY_ROLE, id, value) && value->len >= 8 ?
		       get_u64(value->data) :
		       0;
}

static uint64_t stored_version(struct quipu *q, uint64_t id)
{
	struct buf value = BUF_INIT;
	uint64_t version = load_offer(q, id, &value);

	buf_release(&value);
	return version;
}

static void store_offer(struct quipu *q, uint64_t id, uint64_t version, struct bytes offer)
{
	struct buf value = BUF_INIT;

	buf_u64(&value, version);
	buf_put(&value, offer.data, offer.len);
	db_value_put(q->db, DB_VALUE_PRIMARY_ROLE, id, value.data, value.len);
	buf_release(&value);
}

/* ---- The primary device ------------------------------------------------------------------ */

/* Versions rise with each offer of the account, so a delayed one cannot replace a later one. */
static int send_offer(struct transfer *t, struct bytes secrets, struct err *e)
{
	struct content c = { .kind = CONTENT_PRIMARY_OFFER };
	struct quipu *q = t->op.q;
	struct buf data = BUF_INIT;
	uint64_t seq;
	int rv;

	put_be32(buf_extend(&data, 4), t->device);
	rv = sessions_offer_role(q->sessions, t->device, secrets, &t->list, &data, e);
	if (!rv) {
		t->version = (uint64_t)t->list.epoch << 32 |
			     (uint32_t)(stored_version(q, SENT_OFFER) + 1);
		store_offer(q, SENT_OFFER, t->version, bytes_text(""));
		c.version = t->version;
		c.data = buf_bytes(&data);
		rv = sessions_send(q->sessions, q->account, &c, 0, &seq, e);
	}
	buf_release(&data);
	return rv;
}

static void make_offer(struct transfer *t)
{
	struct buf backup = BUF_INIT, secrets = BUF_INIT;
	struct quipu *q = t->op.q;
	struct err e;

	if (backup_export(q, &backup)) {
		buf_reserve(&secrets, OFFER_MAX);
		buf_lv(&secrets, backup.data, backup.len);
		monitor_export(q, &secrets);
		if (send_offer(t, buf_bytes(&secrets), &e))
			runtime_op_fail_err(&t->op, &e);
	} else {
		runtime_op_fail(&t->op, QUIPU_ERR_BUSY, "backup-busy",
				"cannot " ACTION ": the backup is being restored or deleted");
	}
	prim_wipe_buf(&backup);
	prim_wipe_buf(&secrets);
}

static void commit(struct transfer *t)
{
	struct quipu *q = t->op.q;
	struct err e;

	t->committed = true;
	t->deadline_us = clock_us(q->clock) + PATIENCE_US;
	if (sessions_commit_offer(q->sessions, &t->list, &e))
		runtime_op_fail_err(&t->op, &e);
	runtime_emit_change(q, QUIPU_EVENT_PROFILE, q->account);
	runtime_wake(q);
}

static void report_timeout(struct transfer *t)
{
	bool sending = !t->version && history_transfer_is_pending(t->op.q, t->device);
	const char *name = t->committed ? "transfer-pending" : "device-offline";

	if (sending)
		runtime_op_fail(&t->op, QUIPU_ERR_BUSY, "history-pending",
				"cannot " ACTION ": the history is still being sent to device %u",
				t->device);
	else if (!t->version && backup_is_restoring(t->op.q))
		runtime_op_fail(&t->op, QUIPU_ERR_BUSY, "backup-busy",
				"cannot " ACTION ": the backup is still being restored");
	else
		runtime_op_fail(&t->op, QUIPU_ERR_TIMEOUT, name, "cannot " ACTION "%s: %s",
				t->committed ? " yet" : "", quipu_explain(name));
}

/* The offer follows the history, because the other device's first backup replaces this one's. */
static void poll_transfer(struct runtime_op *op)
{
	struct transfer *t = (struct transfer *)op;
	struct session_manager *m = op->q->sessions;

	if (!sessions_is_primary(m))
		runtime_op_succeed(op);
	else if (!sessions_is_current_device(m, op->q->account, t->device))
		runtime_op_fail(op, QUIPU_ERR_NOT_FOUND, "not-found",
				"cannot " ACTION ": the account has no device %u", t->device);
	else if (t->confirmed && !t->committed)
		commit(t);
	else if (clock_us(op->q->clock) >= t->deadline_us)
		report_timeout(t);
	else if (!t->version && runtime_caught_up(op->q) && !backup_is_restoring(op->q) &&
		 !history_transfer_is_pending(op->q, t->device) &&
		 sessions_reach_device(m, t->device))
		make_offer(t);
}

static void release_transfer(struct runtime_op *op)
{
	if (op->q->primary_role->transfer != (struct transfer *)op)
		return;
	op->q->primary_role->transfer = NULL;
	op->q->account_module->offering_role = false;
}

int quipu_transfer_primary(struct quipu *q, uint32_t device, struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct transfer),
						     .needs = RUNTIME_CONNECT,
						     .poll = poll_transfer,
						     .release = release_transfer };
	struct transfer *t = runtime_op_start(q, &type, user);
	struct quipu_error error;

	if (!t)
		return user->error.code;
	if (devices_require_primary(q, ACTION, &error)) {
		account_op_fail(&t->op, &error);
	} else if (device == q->device) {
		runtime_op_succeed(&t->op);
	} else {
		t->device = device;
		t->deadline_us = clock_us(q->clock) + PATIENCE_US;
		q->primary_role->transfer = t;
		q->account_module->offering_role = true;
	}
	runtime_wake(q);
	return QUIPU_OK;
}

/* ---- The next primary device ------------------------------------------------------------- */

static bool is_primary_device(struct quipu *q, uint32_t device)
{
	struct sessions_peer_info own;
	bool primary = false;

	sessions_get_peer(q->sessions, q->account, &own);
	for (unsigned i = 0; i < own.devices; i++)
		primary |= own.device[i].device == device && own.device[i].primary;
	return primary;
}

static void on_offer(struct quipu *q, const struct client_record *r, const struct content *c)
{
	struct primary_role *p = q->primary_role;

	if (c->data.len < 4 || c->data.len > OFFER_MAX || get_be32(c->data.data) != q->device)
		return;
	p->received.sender = r->device;
	p->received.version = c->version;
	p->received.len = c->data.len - 4;
	memcpy(p->received.data, c->data.data + 4, p->received.len);
}

static void confirm_offer(struct quipu *q)
{
	struct primary_role *p = q->primary_role;
	struct content c = { .kind = CONTENT_PRIMARY_READY, .version = p->received.version };
	uint64_t seq;

	p->received.version = 0;
	if (!is_primary_device(q, p->received.sender) ||
	    c.version <= stored_version(q, RECEIVED_OFFER))
		return;
	store_offer(q, RECEIVED_OFFER, c.version, bytes_of(p->received.data, p->received.len));
	sessions_send(q->sessions, q->account, &c, 0, &seq, NULL);
}

static void adopt_secrets(void *q, struct bytes secrets)
{
	struct cursor c = cursor_of(secrets.data, secrets.len);
	struct bytes backup;

	backup.data = cursor_lv(&c, OFFER_MAX, &backup.len);
	backup_import(q, backup);
	monitor_import(q, bytes_of(c.p, cursor_left(&c)));
	/* This device may give the role up again, and must then be unable to recover the keys. */
	store_offer(q, RECEIVED_OFFER, stored_version(q, RECEIVED_OFFER), bytes_text(""));
	runtime_emit_change(q, QUIPU_EVENT_PROFILE, ((struct quipu *)q)->account);
}

static void take_role(struct quipu *q)
{
	struct buf value = BUF_INIT;

	if (load_offer(q, RECEIVED_OFFER, &value) &&
	    sessions_take_role(q->sessions, bytes_of(value.data + 8, value.len - 8), adopt_secrets,
			       q))
		runtime_wake(q);
	buf_release(&value);
}

/* ---- Hooks ------------------------------------------------------------------------------- */

static void on_open(struct quipu *q)
{
	q->primary_role = runtime_alloc(q, sizeof *q->primary_role);
}

static void on_new_device(struct quipu *q, const struct runtime_new_device *d)
{
	(void)d;
	db_value_put(q->db, DB_VALUE_PRIMARY_ROLE, RECEIVED_OFFER, NULL, 0);
}

static void on_delivery(struct quipu *q, const struct delivery_event *ev, const struct content *c)
{
	struct transfer *t = q->primary_role->transfer;

	if (ev->type != DELIVERY_EV_RECORD || !c || ev->record->from != q->account ||
	    ev->record->group)
		return;
	if (c->kind == CONTENT_PRIMARY_OFFER)
		on_offer(q, ev->record, c);
	if (c->kind == CONTENT_PRIMARY_READY && t && ev->record->device == t->device &&
	    c->version == t->version)
		t->confirmed = true;
}

/* The list that this device is fetching may be the first to name the sender of the offer. */
static void on_poll(struct quipu *q)
{
	if (q->primary_role->received.version && !sessions_lookup_pending(q->sessions, q->account))
		confirm_offer(q);
	if (sessions_next_primary(q->sessions) == q->device && runtime_caught_up(q))
		take_role(q);
}

static uint64_t deadline_us(struct quipu *q)
{
	return q->primary_role->transfer ? q->primary_role->transfer->deadline_us : UINT64_MAX;
}

const struct runtime_module primary_role_module = {
	.open = on_open,
	.on_new_device = on_new_device,
	.on_delivery = on_delivery,
	.poll = on_poll,
	.deadline_us = deadline_us,
};
