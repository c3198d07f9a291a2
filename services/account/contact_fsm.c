/* The contact service (contact.h): contact lists, blocking and privacy settings.
 *
 * Every send checks the recipient's contacts, so they are kept sorted in a single row. The
 * profile and the account state are handled in encrypted_state.c. */
#include "services/account/contact_impl.h"
#include "base/assert.h"
#include "base/codec/big_endian.h"
#include "consensus/cluster/feature.h"
#include "services/account/quota_fsm.h"

static uint8_t *get_contacts_row(struct machine *m, uint64_t account, uint32_t *len)
{
	uint64_t key = __builtin_bswap64(account);

	return row_get(m->store, T_CONTACTS, &key, 8, len);
}

/* Returns the index at which `other` is stored or would be inserted. */
static uint32_t search_contacts(const uint8_t *row, uint64_t other, bool *found)
{
	uint32_t low = 0, high = get_u32(row + PE_COUNT);

	while (low < high) {
		uint32_t mid = (low + high) / 2;
		uint64_t at = get_u64(row + PEOPLE_ROW + mid * CONTACT_SIZE);

		if (at == other) {
			*found = true;
			return mid;
		}
		if (at < other)
			low = mid + 1;
		else
			high = mid;
	}
	*found = false;
	return low;
}

static uint32_t contact_flags(const uint8_t *row, uint64_t other)
{
	bool found;
	uint32_t i = search_contacts(row, other, &found);

	return found ? get_u32(row + PEOPLE_ROW + i * CONTACT_SIZE + 8) : 0;
}

bool machine_contact_blocks(struct machine *m, uint64_t account, uint64_t other)
{
	uint32_t len;
	const uint8_t *row = get_contacts_row(m, account, &len);

	return row && contact_flags(row, other) & CONTACT_BLOCKED;
}

uint32_t machine_contact(struct machine *m, uint64_t account, uint64_t other, uint32_t *settings,
			 uint64_t *seen_ms)
{
	uint32_t len;
	const uint8_t *row = get_contacts_row(m, account, &len);

	*settings = row ? get_u32(row + PE_SETTINGS) : SETTING_OPEN;
	*seen_ms = row ? get_u64(row + PE_SEEN) : 0;
	return row ? contact_flags(row, other) : 0;
}

static uint8_t *ensure_contacts_row(struct machine *m, uint64_t account, uint32_t *len)
{
	uint64_t key = __builtin_bswap64(account);
	uint8_t *row = get_contacts_row(m, account, len);

	if (row)
		return row;
	row = machine_account(m, account);
	put_u32(row + A_FLAGS, get_u32(row + A_FLAGS) | ACCOUNT_PEOPLE);
	row_dirty(m->store, row);
	*len = PEOPLE_ROW + 4 * CONTACT_SIZE;
	row = row_put(m->store, T_CONTACTS, &key, 8, *len);
	put_u64(row + PE_VERSION, 1);
	put_u64(row + PE_SETTINGS_VERSION, 1);
	return row;
}

/* Sets the flags of `other`. Flags of 0 remove the entry. */
static int set_contact_flags(struct machine *m, uint64_t account, uint64_t other, uint32_t flags)
{
	uint64_t key = __builtin_bswap64(account);
	uint32_t len, count, accepted, i;
	uint8_t *row = ensure_contacts_row(m, account, &len), *at;
	bool found;

	count = get_u32(row + PE_COUNT);
	accepted = get_u32(row + PE_ACCEPTED);
	i = search_contacts(row, other, &found);
	at = row + PEOPLE_ROW + i * CONTACT_SIZE;
	if (found && get_u32(at + 8) & CONTACT_ACCEPTED)
		accepted--;
	if (flags & CONTACT_ACCEPTED)
		accepted++;
	if (flags && ((!found && count == CONTACTS_MAX) ||
		      (flags & CONTACT_ACCEPTED && accepted > CONTACTS_ACCEPTED_MAX)))
		return ST_CONTACTS_FULL;
	if (!found && flags) {
		if (PEOPLE_ROW + (count + 1) * CONTACT_SIZE > len) {
			len = count * 2 < CONTACTS_MAX ? count * 2 : CONTACTS_MAX;
			row = row_put(m->store, T_CONTACTS, &key, 8,
				      PEOPLE_ROW + len * CONTACT_SIZE);
			at = row + PEOPLE_ROW + i * CONTACT_SIZE;
		}
		memmove(at + CONTACT_SIZE, at, (count - i) * CONTACT_SIZE);
		put_u64(at, other);
		count++;
	} else if (found && !flags) {
		count--;
		memmove(at, at + CONTACT_SIZE, (count - i) * CONTACT_SIZE);
	}
	if (flags)
		put_u32(at + 8, flags);
	put_u32(row + PE_COUNT, count);
	put_u32(row + PE_ACCEPTED, accepted);
	put_u64(row + PE_VERSION, get_u64(row + PE_VERSION) + 1);
	row_dirty(m->store, row);
	return ST_OK;
}

/* The number may have a new owner, so accepted contacts are dropped. Blocks are kept, because
 * usually the same person has registered a new phone. */
void machine_contact_registered(struct machine *m, uint64_t account)
{
	uint32_t len, i, kept = 0, count;
	uint8_t *row = ensure_contacts_row(m, account, &len);

	count = get_u32(row + PE_COUNT);
	for (i = 0; i < count; i++) {
		uint8_t *at = row + PEOPLE_ROW + i * CONTACT_SIZE;

		if (get_u32(at + 8) & CONTACT_BLOCKED) {
			memmove(row + PEOPLE_ROW + kept * CONTACT_SIZE, at, CONTACT_SIZE);
			put_u32(row + PEOPLE_ROW + kept++ * CONTACT_SIZE + 8, CONTACT_BLOCKED);
		}
	}
	put_u32(row + PE_COUNT, kept);
	put_u32(row + PE_ACCEPTED, 0);
	put_u64(row + PE_SEEN, 0);
	put_u64(row + PE_VERSION, get_u64(row + PE_VERSION) + (count > 0));
	row_dirty(m->store, row);
	machine_sealed_drop(m, account);
}

static void on_account_erased(struct machine *m, uint64_t account)
{
	uint64_t key = __builtin_bswap64(account);
	uint32_t len;

	if (!get_contacts_row(m, account, &len))
		return; /* no profile or state exists without this row */
	machine_sealed_drop(m, account);
	row_del(m->store, T_CONTACTS, &key, 8);
	row_del(m->store, T_PROFILE, &key, 8);
	row_del(m->store, T_STATE, &key, 8);
}

static int apply_auto_accept(struct machine *m, const struct cmd *c, const struct contact *request,
			     struct result *r)
{
	uint32_t len;
	const uint8_t *row = get_contacts_row(m, c->account, &len);

	if (!row)
		return ST_NOT_FOUND;
	if (contact_flags(row, request->other)) {
		r->dup = true; /* sending does not unblock the recipient */
		return ST_OK;
	}
	return set_contact_flags(m, c->account, request->other, CONTACT_ACCEPTED);
}

static int apply_set(struct machine *m, const struct cmd *c, const struct contact *request,
		     struct result *r)
{
	uint32_t len;
	const uint8_t *row = get_contacts_row(m, c->account, &len);
	int st = ST_OK;

	if (request->flags & ~(CONTACT_ACCEPTED | CONTACT_BLOCKED))
		return ST_BAD_REQUEST;
	r->n = row ? get_u64(row + PE_VERSION) : 0;
	if ((row ? contact_flags(row, request->other) : 0) == request->flags)
		r->dup = true; /* a retry must not fail the version check */
	else if (!contact_expected(request, r->n, row != NULL))
		return ST_IF_MATCH;
	else
		st = set_contact_flags(m, c->account, request->other, request->flags);
	row = get_contacts_row(m, c->account, &len);
	r->n = row ? get_u64(row + PE_VERSION) : 0;
	return st;
}

static int apply_settings(struct machine *m, const struct cmd *c, const struct contact *request,
			  struct result *r)
{
	uint32_t len;
	uint8_t *row = get_contacts_row(m, c->account, &len);

	r->n = row ? get_u64(row + PE_SETTINGS_VERSION) : 0;
	if (row && get_u32(row + PE_SETTINGS) == request->flags) {
		r->dup = true;
		return ST_OK;
	}
	if (!contact_expected(request, r->n, row != NULL))
		return ST_IF_MATCH;
	row = ensure_contacts_row(m, c->account, &len);
	r->n = get_u64(row + PE_SETTINGS_VERSION) + 1;
	put_u32(row + PE_SETTINGS, request->flags);
	put_u64(row + PE_SETTINGS_VERSION, r->n);
	row_dirty(m->store, row);
	return ST_OK;
}

/* No time is stored for an account that hides its presence. */
static int apply_seen(struct machine *m, const struct cmd *c)
{
	uint32_t len;
	uint8_t *row = get_contacts_row(m, c->account, &len);

	if (!row)
		return ST_NOT_FOUND;
	put_u64(row + PE_SEEN, get_u32(row + PE_SETTINGS) & SETTING_HIDDEN ? 0 : m->time_ms);
	row_dirty(m->store, row);
	return ST_OK;
}

static int device_has_epoch(struct machine *m, uint64_t account, uint32_t device, uint32_t epoch)
{
	struct result r = { 0 };

	return machine_account(m, account) && machine_device(m, account, device, &r) &&
	       r.epoch == epoch;
}

static int apply_command(struct machine *m, const struct cmd *c, const uint8_t nonce[16],
			 struct result *r, struct err *e)
{
	struct contact request;
	uint32_t len;
	int st = ST_BAD_REQUEST;

	(void)nonce;
	(void)e;
	if (!contact_decode(&request, c->bytes, c->bytes_len) ||
	    (request.op <= CONTACT_SET && (!request.other || request.other == c->account))) {
		r->status = st;
		return 0;
	}
	if (!device_has_epoch(m, c->account, c->device, request.epoch)) {
		r->status = ST_DEVICE_REMOVED;
		return 0;
	}
	switch (request.op) {
	case CONTACT_MET:
		st = apply_auto_accept(m, c, &request, r);
		break;
	case CONTACT_SET:
		st = apply_set(m, c, &request, r);
		break;
	case CONTACT_SETTINGS:
		st = apply_settings(m, c, &request, r);
		break;
	case CONTACT_SEEN:
		st = apply_seen(m, c);
		break;
	case CONTACT_PROFILE:
	case CONTACT_PART:
	case CONTACT_STATE:
		st = machine_sealed_apply(m, c->account, &request, r);
		if (!st) /* on_account_erased() relies on this row */
			ensure_contacts_row(m, c->account, &len);
		break;
	case CONTACT_INVITATION:
		if (m->level >= FEATURE_ISOLATION)
			st = invitation_resolve(m, c->account, request.other,
						request.flags & CONTACT_ACCEPTED);
		break;
	case CONTACT_OPS:
		break;
	}
	r->status = st;
	return 0;
}

static void query_contacts(struct machine *m, const struct query *q, struct buf *out)
{
	uint32_t len;
	const uint8_t *row = get_contacts_row(m, q->account, &len);

	if (q->key[0] == CONTACT_ASK_SETTINGS) {
		buf_u64(out, row ? get_u64(row + PE_SETTINGS_VERSION) : 0);
		buf_u32(out, row ? get_u32(row + PE_SETTINGS) : SETTING_OPEN);
		return;
	}
	buf_u64(out, row ? get_u64(row + PE_VERSION) : 0);
	if (row)
		buf_put(out, row + PEOPLE_ROW, get_u32(row + PE_COUNT) * CONTACT_SIZE);
}

static int execute_query(struct machine *m, const struct query *q, struct result *r,
			 struct buf *out, struct err *e)
{
	uint8_t *account = machine_account(m, q->account);
	uint8_t kind = q->key_len ? q->key[0] : 0;

	(void)e;
	if (!account || get_u32(account + A_FLAGS) & ACCOUNT_ERASED) {
		r->status = ST_NOT_FOUND;
		return 0;
	}
	if ((kind == CONTACT_ASK_PROFILE || kind == CONTACT_ASK_ADD) && q->key_len == 9) {
		uint64_t requester = get_be64(q->key + 1);

		if (machine_contact_blocks(m, q->account, requester))
			r->status = ST_NOT_FOUND; /* do not reveal the block */
		else if (kind == CONTACT_ASK_PROFILE)
			r->status = machine_sealed_profile(m, q->account, out);
	} else if (!machine_device(m, q->account, q->device, r)) {
		r->status = ST_DEVICE_REMOVED;
	} else if ((kind == CONTACT_ASK_ALL || kind == CONTACT_ASK_SETTINGS) && q->key_len == 1) {
		query_contacts(m, q, out);
	} else if (kind == CONTACT_ASK_INVITATIONS && q->key_len == 1) {
		invitation_list(m, q->account, out);
	} else if (kind == CONTACT_ASK_STATE && q->key_len == 2) {
		r->status = machine_sealed_state(m, q->account, q->key[1], out);
	} else {
		r->status = ST_BAD_REQUEST;
	}
	r->n_records = out->len > 0;
	return 0;
}

static void estimate_cost(const struct cmd *c, struct command_cost *cost)
{
	cost->needs_space = contact_adds(c->bytes, c->bytes_len);
}

const struct service_ops contact_service = {
	.type = CMD_CONTACT,
	.apply = apply_command,
	.query = execute_query,
	.account_erased = on_account_erased,
	.cost = estimate_cost,
};
