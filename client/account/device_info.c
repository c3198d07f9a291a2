/* Keeps the name, kind and dates of each device in the account state. See device_info.h. */
#include "client/account/device_info.h"
#include "base/minmax.h"
#include "client/account/account.h"
#include "client/content/text.h"
#include "client/sessions/account_state.h"

#define KEY_PREFIX 8
#define ACTIVITY_INTERVAL_MS (6 * 3600000ull)

static const struct crdt_entry *find(struct quipu *q, enum crdt_table table, const uint8_t *key)
{
	return crdt_find(runtime_account_state(q), table, bytes_of(key, KEY_PREFIX));
}

static uint64_t get_time(struct quipu *q, enum crdt_table table, const uint8_t *key)
{
	const struct crdt_entry *entry = find(q, table, key);

	return entry ? min_u64(entry->number, runtime_server_time_ms(q)) : 0;
}

static enum quipu_device_kind get_kind(struct quipu *q, const uint8_t *key)
{
	const struct crdt_entry *entry = find(q, CRDT_DEVICE_KIND, key);

	return entry && entry->value.len == 1 && entry->value.data[0] <= QUIPU_DEVICE_TERMINAL ?
		       (enum quipu_device_kind)entry->value.data[0] :
		       QUIPU_DEVICE_UNKNOWN;
}

void device_info_fill(struct quipu *q, void *result, struct quipu_device *d)
{
	const struct crdt_entry *name = find(q, CRDT_DEVICE_NAME, d->key);
	struct buf text = BUF_INIT;

	d->name = name && !text_normalize_name(&text, name->value, QUIPU_NAME_MAX, NULL) ?
			  result_copy(result, text.data, text.len) :
			  "";
	d->kind = get_kind(q, d->key);
	d->added_ms = get_time(q, CRDT_DEVICE_ADDED, d->key);
	d->active_ms = max_u64(d->added_ms, get_time(q, CRDT_DEVICE_ACTIVE, d->key));
	prim_wipe_buf(&text);
}

/* Applies and releases the delta. */
static int apply(struct quipu *q, struct crdt *delta, struct quipu_error *error)
{
	struct err e;
	int rv = account_state_update(q->sessions, delta, &e);

	crdt_release(delta);
	return rv ? runtime_fail_err(error, &e) : QUIPU_OK;
}

static void add_missing(struct quipu *q, struct crdt *delta, const uint8_t *key, const char *name)
{
	if (!find(q, CRDT_DEVICE_NAME, key))
		crdt_write(delta, CRDT_DEVICE_NAME, bytes_of(key, KEY_PREFIX), bytes_text(name));
	if (!find(q, CRDT_DEVICE_ADDED, key))
		crdt_raise(delta, CRDT_DEVICE_ADDED, bytes_of(key, KEY_PREFIX),
			   runtime_earliest_time_ms(q));
}

void device_info_on_linking(struct quipu *q, const uint8_t *key, const char *name)
{
	struct crdt delta;

	crdt_init(&delta);
	add_missing(q, &delta, key, name);
	apply(q, &delta, NULL);
}

/* Normalizes the name into `text`, and begins a call that changes the account state. */
static int enter_with_name(struct quipu *q, struct buf *text, const char *name,
			   struct quipu_error *error)
{
	struct err e;

	if (text_normalize_name(text, bytes_text(name ? name : ""), QUIPU_NAME_MAX, &e))
		return runtime_fail(error, QUIPU_ERR_INVALID, "name", "invalid device name: %s",
				    e.msg);
	return runtime_enter(q, RUNTIME_ACCOUNT | RUNTIME_ACTIVE | RUNTIME_DEVICE, error);
}

int quipu_describe_device(struct quipu *q, const char *name, enum quipu_device_kind kind,
			  struct quipu_error *error)
{
	const uint8_t value = (uint8_t)kind;
	struct buf text = BUF_INIT;
	struct crdt delta;
	int rv = enter_with_name(q, &text, name, error);

	if (!rv) {
		const uint8_t *key = sessions_identity(q->sessions)->ik.public;

		crdt_init(&delta);
		add_missing(q, &delta, key, (const char *)text.data);
		if (get_kind(q, key) != kind)
			crdt_write(&delta, CRDT_DEVICE_KIND, bytes_of(key, KEY_PREFIX),
				   bytes_of(&value, 1));
		rv = runtime_leave(q, apply(q, &delta, error), error);
	}
	prim_wipe_buf(&text);
	return rv;
}

static int write_name(struct quipu *q, uint32_t device, struct bytes name,
		      struct quipu_error *error)
{
	struct sessions_peer_info own;
	struct crdt delta;

	runtime_read_keys(q, q->account, &own);
	for (unsigned i = 0; i < own.devices; i++) {
		if (own.device[i].device != device)
			continue;
		crdt_init(&delta);
		crdt_write(&delta, CRDT_DEVICE_NAME, bytes_of(own.device[i].ik, KEY_PREFIX), name);
		return apply(q, &delta, error);
	}
	return runtime_fail(error, QUIPU_ERR_NOT_FOUND, "not-found",
			    "cannot rename device %u: the account has no such device", device);
}

int quipu_rename_device(struct quipu *q, uint32_t device, const char *name,
			struct quipu_error *error)
{
	struct buf text = BUF_INIT;
	int rv = enter_with_name(q, &text, name, error);

	if (!rv)
		rv = runtime_leave(q, write_name(q, device, buf_bytes(&text), error), error);
	prim_wipe_buf(&text);
	return rv;
}

/* The stored time can only rise. One in the future would show a lost device as active. */
static void report_activity(struct quipu *q)
{
	const uint8_t *key = sessions_identity(q->sessions)->ik.public;
	uint64_t now_ms = runtime_earliest_time_ms(q);
	uint64_t added_ms = get_time(q, CRDT_DEVICE_ADDED, key);
	struct crdt delta;

	if (!added_ms ||
	    now_ms < max_u64(added_ms, get_time(q, CRDT_DEVICE_ACTIVE, key)) + ACTIVITY_INTERVAL_MS)
		return;
	crdt_init(&delta);
	crdt_raise(&delta, CRDT_DEVICE_ACTIVE, bytes_of(key, KEY_PREFIX), now_ms);
	apply(q, &delta, NULL);
}

/* The activity is checked hourly, by the timer that devices_poll() then advances. */
void device_info_poll(struct quipu *q)
{
	const uint64_t *checksums = runtime_account_state(q)->checksums;
	struct account *a = q->account_module;
	uint64_t checksum = 0;

	for (unsigned table = CRDT_DEVICE_NAME; table <= CRDT_DEVICE_ACTIVE; table++)
		checksum = checksum * 31 + checksums[table];
	if (checksum != a->devices.checksum)
		runtime_emit_change(q, QUIPU_EVENT_PROFILE, q->account);
	a->devices.checksum = checksum;
	if (clock_us(q->clock) >= a->devices.check_us)
		report_activity(q);
}
