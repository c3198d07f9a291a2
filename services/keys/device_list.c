/* The key service (keys.h). This file dispatches its commands, stores signed device lists, and
 * checks that a message is encrypted for every device of its recipient.
 *
 * The server cannot forge a list: the account's identity key signs it, and it includes the hash
 * of its predecessor. A new list may name only active devices. A removed device stays on the
 * latest list until the account signs another; a send that still includes it fails with
 * ST_DEVICE_STALE. */
#include "base/codec/big_endian.h"
#include "services/account/quota_fsm.h"
#include "services/chat/group.h"
#include "services/keys/keylog_impl.h"
#include "services/keys/keys_impl.h"

static unsigned list_key(uint8_t key[12], uint64_t account, uint32_t epoch)
{
	put_be64(key, account);
	put_be32(key + 8, epoch);
	return 12;
}

static uint8_t *summary_row(struct fsm *m, uint64_t account)
{
	const uint8_t *row = account_get_row(m, account);
	uint64_t key = __builtin_bswap64(account);
	uint32_t len;

	if (!row || !(get_u32(row + A_FLAGS) & ACCOUNT_HAS_DEVICE_LIST))
		return NULL;
	return row_get(m->store, T_DEVICE_LIST_SUMMARY, &key, 8, &len);
}

const uint8_t *device_list_summary(struct fsm *m, uint64_t account)
{
	return summary_row(m, account);
}

static const uint8_t *list_row(struct fsm *m, uint64_t account, uint32_t epoch, uint32_t *len)
{
	uint8_t key[12];

	return row_get(m->store, T_DEVICE_LIST, key, list_key(key, account, epoch), len);
}

const uint8_t *device_list_latest(struct fsm *m, uint64_t account, uint32_t *len)
{
	const uint8_t *row = device_list_summary(m, account);

	return row ? list_row(m, account, get_u32(row + L_EPOCH), len) : NULL;
}

static bool device_is_active(struct fsm *m, uint64_t account, uint32_t device)
{
	const uint8_t *d = account_get_device_row(m, account, device);

	return d && !(get_u32(d + D_FLAGS) & DEVICE_REMOVED);
}

uint32_t device_list_epoch(struct fsm *m, uint64_t account)
{
	const uint8_t *row = device_list_summary(m, account);

	return row ? get_u32(row + L_EPOCH) : 0;
}

/* An identity key may be replaced without its own signature only after a re-registration, which
 * removes all devices. */
static bool all_devices_removed(struct fsm *m, const struct devlist *l)
{
	uint32_t i;

	for (i = 0; i < l->n; i++)
		if (device_is_active(m, l->account, l->devices[i].device))
			return false;
	return true;
}

/* No earlier list vouches for this identity. Without this check, a token stolen between
 * registration and the first list could publish the thief's keys for the account. */
static int check_new_identity(struct fsm *m, const struct devlist *l)
{
	return auth_endorses_list(m, l) ? ST_OK : ST_IDENTITY;
}

static int check_list_succession(struct fsm *m, const struct devlist *l)
{
	uint32_t len, epoch = device_list_epoch(m, l->account);
	const uint8_t *row = epoch ? list_row(m, l->account, epoch, &len) : NULL;
	struct devlist old;
	struct err e;

	if (!row)
		return l->epoch == 1 ? check_new_identity(m, l) : ST_LIST_EPOCH;
	if (devlist_decode(&old, row, len, &e))
		return ST_LIST_EPOCH; /* the stored list is corrupt */
	switch (devlist_compare(&old, l)) {
	case DEVLIST_SAME:
		return ST_EXISTS;
	case DEVLIST_NEXT:
	case DEVLIST_ROTATED:
		return ST_OK;
	case DEVLIST_REPLACED:
		return all_devices_removed(m, &old) ? check_new_identity(m, l) : ST_IDENTITY;
	case DEVLIST_REUSED:
		return ST_IDENTITY;
	case DEVLIST_FOREIGN:
		return ST_SIGNATURE;
	case DEVLIST_OLDER:
	case DEVLIST_GAP:
	case DEVLIST_FORKED:
		break;
	}
	return ST_LIST_EPOCH;
}

/* Returns ST_DEVICE_MISMATCH, with details in the result, if the list names an inactive device. */
static int check_devices_active(struct fsm *m, const struct devlist *l, struct result *r)
{
	struct keys_mismatch mismatch = { .list_epoch = device_list_epoch(m, l->account) };
	struct buf out = BUF_INIT;
	uint32_t i;

	for (i = 0; i < l->n; i++)
		if (!device_is_active(m, l->account, l->devices[i].device))
			mismatch.extra[mismatch.n_extra++] = l->devices[i].device;
	if (!mismatch.n_extra)
		return ST_OK;
	keys_mismatch_put(&out, &mismatch);
	service_reply(m, r, out.data, out.len);
	buf_release(&out);
	return ST_DEVICE_MISMATCH;
}

static void store_list(struct fsm *m, const struct devlist *l, const uint8_t *p, uint32_t n)
{
	uint64_t account = __builtin_bswap64(l->account);
	uint8_t key[12], *row;
	uint32_t i, s;

	row = row_put(m->store, T_DEVICE_LIST, key, list_key(key, l->account, l->epoch), n);
	memcpy(row, p, n);
	row = row_put(m->store, T_DEVICE_LIST_SUMMARY, &account, 8, LIST_SUMMARY_ROW);
	memset(row, 0, LIST_SUMMARY_ROW);
	put_u32(row + L_EPOCH, l->epoch);
	put_u32(row + L_N, l->n);
	memcpy(row + L_HASH, l->hash, SHA256_LEN);
	for (i = 0; i < l->n; i++) {
		const struct devlist_device *d = &l->devices[i];
		uint8_t *to = row + L_DEVICES + i * LISTED_DEVICE_SIZE;

		put_u32(to + LD_NUMBER, d->device);
		for (s = 0; s < DEVLIST_SUITES_MAX; s++)
			if (d->suites[s] < 8)
				to[LD_SUITES] |= (uint8_t)(1u << d->suites[s]);
		to[LD_SUITES] &= (uint8_t)~1u;
		memcpy(to + LD_IDENTITY, d->identity, SIGN_PUBLIC_LEN);
	}
	row = account_get_row(m, l->account);
	put_u32(row + A_FLAGS, get_u32(row + A_FLAGS) | ACCOUNT_HAS_DEVICE_LIST);
	row_dirty(m->store, row);
}

/* The first list, and one that revokes a device, must succeed even over the storage quota. */
static bool list_is_essential(struct fsm *m, const struct devlist *l)
{
	const uint8_t *row = summary_row(m, l->account);
	uint32_t i;

	for (i = 0; row && i < get_u32(row + L_N); i++)
		if (row[L_DEVICES + i * LISTED_DEVICE_SIZE + LD_REMOVED])
			return true;
	return !row || l->n < get_u32(row + L_N);
}

/* Charges a new list to the storage quota, including the permanent change that it causes in each
 * of the account's groups. Returns the number of groups. */
static unsigned charge_list(struct fsm *m, uint64_t account, uint32_t bytes)
{
	uint64_t groups[CHAT_GROUPS_MAX];
	unsigned n = chat_account_groups(m, account, groups);

	storage_quota_charge_permanent(m, account, bytes + n * QUOTA_RECORD_OVERHEAD);
	return n;
}

static int apply_list(struct fsm *m, const struct cmd *c, const uint8_t nonce[16], struct result *r)
{
	const uint8_t *p = c->bytes + 1;
	uint32_t n = c->bytes_len - 1;
	struct devlist l;
	struct err e;
	int st;

	if (devlist_decode(&l, p, n, &e) || l.account != c->account)
		return ST_BAD_REQUEST;
	if (!device_is_active(m, c->account, c->device))
		return ST_DEVICE_REMOVED;
	st = check_list_succession(m, &l);
	r->epoch = st == ST_OK ? l.epoch : device_list_epoch(m, c->account);
	if (st == ST_EXISTS) /* a retry after a lost response */
		return ST_OK;
	if (st == ST_OK)
		st = check_devices_active(m, &l, r);
	if (st)
		return st;
	/* An unlisted device can neither change a group nor receive sender keys. Delaying the
	 * list therefore keeps the number's new owner from acting in a group before it is
	 * demoted there. */
	if (auth_demotion_pending(m, c->account))
		return ST_GROUP_BUSY;
	if (storage_quota_exhausted(m, c->account, false) && !list_is_essential(m, &l))
		return ST_STORAGE_QUOTA;
	/* The signature check is the most expensive one, so it comes last. */
	if (devlist_verify(&l, &e))
		return ST_SIGNATURE;
	store_list(m, &l, p, n);
	r->next = charge_list(m, c->account, n);
	keylog_publish(m, l.account, l.epoch, l.hash);
	/* The event notifies the account's devices and commits the list to the Merkle log. */
	chat_append_event(m, c->account, c->device, "devices-changed", nonce, p, n);
	/* The other members of its groups must encrypt for the new set of devices. */
	chat_notify_groups(m, c->account, l.epoch);
	return ST_OK;
}

static void on_device_removed(struct fsm *m, uint64_t account, uint32_t device)
{
	uint8_t *row;
	unsigned i;

	prekey_pool_delete(m, account, device);
	row = summary_row(m, account);
	for (i = 0; row && i < get_u32(row + L_N); i++) {
		uint8_t *d = row + L_DEVICES + i * LISTED_DEVICE_SIZE;

		if (get_u32(d + LD_NUMBER) != device)
			continue;
		d[LD_REMOVED] = 1;
		row_dirty(m->store, row);
	}
}

static void on_account_erased(struct fsm *m, uint64_t account)
{
	uint64_t id = __builtin_bswap64(account);
	uint32_t epoch = device_list_epoch(m, account);
	uint8_t key[12], *row;

	if (epoch)
		keylog_publish(m, account, KEYS_EPOCH_ERASED, NULL);
	for (; epoch; epoch--)
		row_del(m->store, T_DEVICE_LIST, key, list_key(key, account, epoch));
	row_del(m->store, T_DEVICE_LIST_SUMMARY, &id, 8);
	row_del(m->store, T_PREKEY_CLAIM_LIMIT, &id, 8);
	row = account_get_row(m, account);
	put_u32(row + A_FLAGS, get_u32(row + A_FLAGS) & ~ACCOUNT_HAS_DEVICE_LIST);
	row_dirty(m->store, row);
}

/* Reads the devices for which the send carries keys into out->extra. gateway/messaging/deliver.h
 * describes the format. Returns false if it is malformed. */
static bool read_addressed_devices(struct keys_mismatch *out, const struct cmd_send *s)
{
	struct cursor c = cursor_of(s->headers, s->headers_len);
	uint32_t n, i;
	size_t len;

	if (!s->headers_len)
		return true;
	cursor_varint(&c); /* the sender's device list epoch */
	n = cursor_u8(&c);
	if (n > KEYS_ADDRESSED_MAX)
		return false;
	for (i = 0; i < n; i++) {
		out->extra[i] = (uint32_t)cursor_varint(&c);
		cursor_u8(&c); /* kind */
		cursor_lv(&c, RECORD_HEADERS_MAX, &len);
	}
	if (s->part)
		cursor_u64(&c); /* the time of the original */
	out->n_extra = n;
	return cursor_done(&c);
}

/* Removes a device from mismatch->extra. Returns false if it was not present. */
static bool remove_extra_device(struct keys_mismatch *mismatch, uint32_t device)
{
	uint32_t i;

	for (i = 0; i < mismatch->n_extra; i++)
		if (mismatch->extra[i] == device) {
			memmove(&mismatch->extra[i], &mismatch->extra[i + 1],
				(mismatch->n_extra - i - 1) * sizeof mismatch->extra[0]);
			mismatch->n_extra--;
			return true;
		}
	return false;
}

int device_list_check_send(struct fsm *m, const struct cmd_send *s, struct result *r)
{
	const uint8_t *row = device_list_summary(m, s->to);
	struct keys_mismatch mismatch = { 0 };
	struct buf out = BUF_INIT;
	uint32_t stale = 0, i;

	if (!row)
		return ST_OK;
	if (!read_addressed_devices(&mismatch, s))
		return ST_BAD_REQUEST;
	mismatch.list_epoch = get_u32(row + L_EPOCH);
	mismatch.own = s->part;
	for (i = 0; i < get_u32(row + L_N); i++) {
		const uint8_t *d = row + L_DEVICES + i * LISTED_DEVICE_SIZE;
		uint32_t device = get_u32(d + LD_NUMBER), k;

		if (d[LD_REMOVED]) {
			for (k = 0; k < mismatch.n_extra; k++)
				stale += mismatch.extra[k] == device;
			continue;
		}
		/* The sending device has no key for itself. */
		if (s->to == s->from && device == s->device)
			continue;
		if (!remove_extra_device(&mismatch, device))
			mismatch.missing[mismatch.n_missing++] = device;
	}
	if (!mismatch.n_missing && !mismatch.n_extra)
		return ST_OK;
	keys_mismatch_put(&out, &mismatch);
	service_reply(m, r, out.data, out.len);
	buf_release(&out);
	return mismatch.n_missing || mismatch.n_extra > stale ? ST_DEVICE_MISMATCH :
								ST_DEVICE_STALE;
}

static void query_lists(struct fsm *m, const struct query *q, uint32_t from, struct result *r,
			struct buf *out)
{
	uint32_t len;
	uint64_t at;

	r->epoch = device_list_epoch(m, q->account);
	if (!r->epoch) {
		r->status = ST_UNKNOWN_RECIPIENT;
		return;
	}
	for (at = from ? from : r->epoch; at <= r->epoch; at++) {
		const uint8_t *row = list_row(m, q->account, (uint32_t)at, &len);

		if (!row || out->len + len > QUERY_BYTES_MAX)
			break;
		buf_lv(out, row, len);
	}
	r->next = at;
}

static void query_check(struct fsm *m, const struct query *q, struct result *r, struct buf *out)
{
	struct cursor c = cursor_of(q->key + 1, q->key_len - 1u);

	while (cursor_left(&c)) {
		uint64_t account = cursor_u64(&c);
		const uint8_t *hash = cursor_bytes(&c, KEYS_KNOWN_LEN - 8), *row;
		uint8_t *p;

		if (!hash) {
			r->status = ST_BAD_REQUEST;
			return;
		}
		if (!fsm_key_readable(m, account)) {
			r->next = 1 + cursor_left(&c) / KEYS_KNOWN_LEN;
			return;
		}
		row = device_list_summary(m, account);
		if (row && memcmp(row + L_HASH, hash, KEYS_KNOWN_LEN - 8) == 0)
			continue;
		p = buf_extend(out, KEYS_CHANGED_LEN);
		memset(p, 0, KEYS_CHANGED_LEN);
		put_u64(p, account);
		if (row) {
			put_u32(p + 8, get_u32(row + L_EPOCH));
			memcpy(p + 12, row + L_HASH, SHA256_LEN);
		}
	}
}

static bool is_listed(struct fsm *m, uint64_t account, uint32_t device)
{
	const uint8_t *row = device_list_summary(m, account);
	uint32_t i;

	for (i = 0; row && i < get_u32(row + L_N); i++)
		if (get_u32(row + L_DEVICES + i * LISTED_DEVICE_SIZE + LD_NUMBER) == device)
			return true;
	return false;
}

static void query_devices(struct fsm *m, const struct query *q, struct result *r, struct buf *out)
{
	const uint8_t *row = account_get_row(m, q->account), *list;
	uint32_t numbers[DEVICES_MAX], len = 0, i;

	if (!row || get_u32(row + A_FLAGS) & ACCOUNT_ERASED) {
		r->status = ST_NOT_FOUND;
		return;
	}
	memcpy(numbers, row + A_DEVICES, sizeof numbers);
	r->epoch = device_list_epoch(m, q->account);
	list = r->epoch ? list_row(m, q->account, r->epoch, &len) : NULL;
	buf_lv(out, list, len);
	for (i = 0; i < DEVICES_MAX; i++) {
		struct keys_device d = { .device = numbers[i] };
		const uint8_t *device_row;

		if (!d.device)
			continue;
		d.listed = is_listed(m, q->account, d.device);
		device_row = account_get_device_row(m, q->account, d.device);
		if (!device_row)
			continue;
		d.created_ms = get_u64(device_row + D_CREATED);
		d.cursor = get_u64(device_row + D_CURSOR);
		keys_device_put(out, &d);
	}
}

static int execute_query(struct fsm *m, const struct query *q, struct result *r, struct buf *out,
			 struct err *e)
{
	struct keys_counts counts;
	uint8_t kind = q->key_len ? q->key[0] : 0;
	uint32_t arg;

	(void)e;
	if (kind >= KEYS_Q_LOG) {
		keylog_store_query(m, q, r, out);
		return 0;
	}
	if (kind == KEYS_Q_CHECK) {
		query_check(m, q, r, out);
	} else if (q->key_len != KEYS_QUERY_LEN) {
		r->status = ST_BAD_REQUEST;
		return 0;
	}
	arg = get_u32(q->key + 1);
	switch (kind) {
	case KEYS_Q_CHECK:
		break;
	case KEYS_Q_LISTS:
		query_lists(m, q, arg, r, out);
		break;
	case KEYS_Q_BUNDLES:
		if (device_list_summary(m, q->account))
			prekey_pool_bundles(m, q->account, (uint8_t)arg, out);
		else
			r->status = ST_UNKNOWN_RECIPIENT;
		break;
	case KEYS_Q_COUNT:
		if (prekey_pool_counts(m, q->account, q->device, &counts))
			keys_counts_put(out, &counts);
		else
			r->status = ST_DEVICE_REMOVED;
		break;
	case KEYS_Q_DEVICES:
		query_devices(m, q, r, out);
		break;
	default:
		r->status = ST_BAD_REQUEST;
	}
	if (r->status)
		buf_clear(out);
	r->n_records = out->len > 0;
	return 0;
}

static int apply_enqueue(struct fsm *m, uint64_t account, struct result *r)
{
	const uint8_t *row = account_get_row(m, account);

	r->epoch = row && get_u32(row + A_FLAGS) & ACCOUNT_ERASED ? KEYS_EPOCH_ERASED :
								    device_list_epoch(m, account);
	if (r->epoch)
		keylog_enqueue(m, account, r->epoch);
	return ST_OK;
}

static int apply_log_command(struct fsm *m, const struct cmd *c, struct result *r)
{
	switch (c->bytes[0]) {
	case KEYS_LOG_ENQUEUE:
		return apply_enqueue(m, c->account, r);
	case KEYS_LOG_APPEND:
		return keylog_apply_append(m, c, r);
	case KEYS_LOG_DEQUEUE:
		return keylog_apply_dequeue(m, c);
	default:
		return ST_BAD_REQUEST;
	}
}

static int apply_command(struct fsm *m, const struct cmd *c, const uint8_t nonce[16],
			 struct result *r, struct err *e)
{
	const uint8_t *row;

	(void)e;
	if (c->bytes_len && c->bytes[0] >= KEYS_LOG_ENQUEUE) {
		r->status = apply_log_command(m, c, r);
		return 0;
	}
	row = account_get_row(m, c->account);
	if (!row || get_u32(row + A_FLAGS) & ACCOUNT_ERASED) {
		r->status = ST_UNKNOWN_RECIPIENT;
		return 0;
	}
	switch (c->bytes_len ? c->bytes[0] : 0) {
	case KEYS_LIST:
		r->status = apply_list(m, c, nonce, r);
		break;
	case KEYS_PUBLISH:
		r->status = prekey_pool_publish(m, c, r);
		break;
	case KEYS_CLAIM:
		r->status = prekey_pool_claim(m, c, nonce, r);
		break;
	default:
		r->status = ST_BAD_REQUEST;
	}
	return 0;
}

/* A worker must not write to the key log, because it could then prove a list of its own. */
static bool is_account_command(const struct cmd *c)
{
	return !c->bytes_len || c->bytes[0] < KEYS_LOG_APPEND;
}

static uint64_t command_key(const struct cmd *c)
{
	return is_account_command(c) ? c->account : 0;
}

static uint64_t query_key(const struct query *q)
{
	return q->key_len && q->key[0] >= KEYS_Q_LOG ? 0 : q->account;
}

const struct service_ops keys_service = {
	.type = CMD_KEYS,
	.apply = apply_command,
	.query = execute_query,
	.allows_worker = is_account_command,
	.command_key = command_key,
	.query_key = query_key,
	.device_removed = on_device_removed,
	.account_erased = on_account_erased,
};
