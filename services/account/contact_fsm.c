/* The CONTACT family: whom an account knows, and what that means for what is sent to it
 * (protocol.md 6, check 8).  One row an account, its contacts sorted in it, because every
 * send to the account looks there.  What it keeps sealed is in encrypted_state.c. */
#include "services/account/contact_impl.h"
#include "base/assert.h"
#include "consensus/cluster/feature.h"
#include "services/account/quota_fsm.h"

static uint8_t *people_row(struct machine *m, uint64_t account, uint32_t *len)
{
	uint64_t key = __builtin_bswap64(account);

	return row_get(m->store, T_PEOPLE, &key, 8, len);
}

/* Place of `other` among the contacts; *found: it is there. */
static uint32_t place_of(const uint8_t *row, uint64_t other, bool *found)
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

static uint32_t flags_of(const uint8_t *row, uint64_t other)
{
	bool found;
	uint32_t i = place_of(row, other, &found);

	return found ? get_u32(row + PEOPLE_ROW + i * CONTACT_SIZE + 8) : 0;
}

/* ---- what others ask --------------------------------------------------------------- */

bool machine_contact_blocks(struct machine *m, uint64_t account, uint64_t other)
{
	uint32_t len;
	const uint8_t *row = people_row(m, account, &len);

	return row && flags_of(row, other) & CONTACT_BLOCKED;
}

uint32_t machine_contact(struct machine *m, uint64_t account, uint64_t other, uint32_t *settings,
			 uint64_t *seen_ms)
{
	uint32_t len;
	const uint8_t *row = people_row(m, account, &len);

	*settings = row ? get_u32(row + PE_SETTINGS) : SETTING_OPEN;
	*seen_ms = row ? get_u64(row + PE_SEEN) : 0;
	return row ? flags_of(row, other) : 0;
}

/* ---- the row -------------------------------------------------------------------------- */

static uint8_t *people_begin(struct machine *m, uint64_t account, uint32_t *len)
{
	uint64_t key = __builtin_bswap64(account);
	uint8_t *row = people_row(m, account, len);

	if (row)
		return row;
	row = machine_account(m, account);
	put_u32(row + A_FLAGS, get_u32(row + A_FLAGS) | ACCOUNT_PEOPLE);
	row_dirty(m->store, row);
	*len = PEOPLE_ROW + 4 * CONTACT_SIZE;
	row = row_put(m->store, T_PEOPLE, &key, 8, *len);
	put_u64(row + PE_VERSION, 1);
	put_u64(row + PE_SETTINGS_VERSION, 1);
	return row;
}

/* Make the flags of `other` these; 0 takes it out. */
static int contact_put(struct machine *m, uint64_t account, uint64_t other, uint32_t flags)
{
	uint64_t key = __builtin_bswap64(account);
	uint32_t len, count, accepted, i;
	uint8_t *row = people_begin(m, account, &len), *at;
	bool found;

	count = get_u32(row + PE_COUNT);
	accepted = get_u32(row + PE_ACCEPTED);
	i = place_of(row, other, &found);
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
			row = row_put(m->store, T_PEOPLE, &key, 8, PEOPLE_ROW + len * CONTACT_SIZE);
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

/* Who had the number before chose whom the new owner would know: that goes.  What
 * protects stays, as it is mostly the same person with a new phone. */
void machine_contact_registered(struct machine *m, uint64_t account)
{
	uint32_t len, i, kept = 0, count;
	uint8_t *row = people_begin(m, account, &len);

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

	if (!people_row(m, account, &len))
		return; /* then there is nothing sealed either */
	machine_sealed_drop(m, account);
	row_del(m->store, T_PEOPLE, &key, 8);
	row_del(m->store, T_PROFILE, &key, 8);
	row_del(m->store, T_STATE, &key, 8);
}

/* ---- the commands ------------------------------------------------------------------------ */

static int met(struct machine *m, const struct cmd *c, const struct contact *x, struct result *r)
{
	uint32_t len;
	const uint8_t *row = people_row(m, c->account, &len);

	if (!row)
		return ST_NOT_FOUND;
	if (flags_of(row, x->other)) {
		r->dup = true; /* writing to somebody does not unblock them */
		return ST_OK;
	}
	return contact_put(m, c->account, x->other, CONTACT_ACCEPTED);
}

static int set(struct machine *m, const struct cmd *c, const struct contact *x, struct result *r)
{
	uint32_t len;
	const uint8_t *row = people_row(m, c->account, &len);
	int st = ST_OK;

	if (x->flags & ~(CONTACT_ACCEPTED | CONTACT_BLOCKED))
		return ST_BAD_REQUEST;
	r->n = row ? get_u64(row + PE_VERSION) : 0;
	if ((row ? flags_of(row, x->other) : 0) == x->flags)
		r->dup = true; /* a repeated command must not meet its own change */
	else if (!contact_expected(x, r->n, row != NULL))
		return ST_IF_MATCH;
	else
		st = contact_put(m, c->account, x->other, x->flags);
	row = people_row(m, c->account, &len);
	r->n = row ? get_u64(row + PE_VERSION) : 0;
	return st;
}

static int settings(struct machine *m, const struct cmd *c, const struct contact *x,
		    struct result *r)
{
	uint32_t len;
	uint8_t *row = people_row(m, c->account, &len);

	r->n = row ? get_u64(row + PE_SETTINGS_VERSION) : 0;
	if (row && get_u32(row + PE_SETTINGS) == x->flags) {
		r->dup = true;
		return ST_OK;
	}
	if (!contact_expected(x, r->n, row != NULL))
		return ST_IF_MATCH;
	row = people_begin(m, c->account, &len);
	r->n = get_u64(row + PE_SETTINGS_VERSION) + 1;
	put_u32(row + PE_SETTINGS, x->flags);
	put_u64(row + PE_SETTINGS_VERSION, r->n);
	row_dirty(m->store, row);
	return ST_OK;
}

/* Nothing is written down of who hides. */
static int seen(struct machine *m, const struct cmd *c)
{
	uint32_t len;
	uint8_t *row = people_row(m, c->account, &len);

	if (!row)
		return ST_NOT_FOUND;
	put_u64(row + PE_SEEN, get_u32(row + PE_SETTINGS) & SETTING_HIDDEN ? 0 : m->time_ms);
	row_dirty(m->store, row);
	return ST_OK;
}

static int device_is(struct machine *m, uint64_t account, uint32_t device, uint32_t epoch)
{
	struct result r = { 0 };

	return machine_account(m, account) && machine_device(m, account, device, &r) &&
	       r.epoch == epoch;
}

static int apply_command(struct machine *m, const struct cmd *c, const uint8_t nonce[16],
			 struct result *r, struct err *e)
{
	struct contact x;
	uint32_t len;
	int st = ST_BAD_REQUEST;

	(void)nonce;
	(void)e;
	if (!contact_decode(&x, c->bytes, c->bytes_len) ||
	    (x.op <= CONTACT_SET && (!x.other || x.other == c->account))) {
		r->status = st;
		return 0;
	}
	if (!device_is(m, c->account, c->device, x.epoch)) {
		r->status = ST_DEVICE_REMOVED;
		return 0;
	}
	switch (x.op) {
	case CONTACT_MET:
		st = met(m, c, &x, r);
		break;
	case CONTACT_SET:
		st = set(m, c, &x, r);
		break;
	case CONTACT_SETTINGS:
		st = settings(m, c, &x, r);
		break;
	case CONTACT_SEEN:
		st = seen(m, c);
		break;
	case CONTACT_PROFILE:
	case CONTACT_PART:
	case CONTACT_STATE:
		st = machine_sealed_apply(m, c->account, &x, r);
		if (!st) /* what is erased begins there */
			people_begin(m, c->account, &len);
		break;
	case CONTACT_INVITATION:
		if (m->level >= FEATURE_ISOLATION)
			st = invitation_resolve(m, c->account, x.other, x.flags & CONTACT_ACCEPTED);
		break;
	case CONTACT_OPS:
		break;
	}
	r->status = st;
	return 0;
}

/* ---- queries ----------------------------------------------------------------------------- */

static void ask_people(struct machine *m, const struct query *q, struct buf *out)
{
	uint32_t len;
	const uint8_t *row = people_row(m, q->account, &len);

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
	uint8_t ask = q->key_len ? q->key[0] : 0;

	(void)e;
	if (!account || get_u32(account + A_FLAGS) & ACCOUNT_ERASED) {
		r->status = ST_NOT_FOUND;
		return 0;
	}
	if ((ask == CONTACT_ASK_PROFILE || ask == CONTACT_ASK_ADD) && q->key_len == 9) {
		uint64_t who = __builtin_bswap64(get_u64(q->key + 1));

		if (machine_contact_blocks(m, q->account, who))
			r->status = ST_NOT_FOUND; /* as if there was nobody */
		else if (ask == CONTACT_ASK_PROFILE)
			r->status = machine_sealed_profile(m, q->account, out);
	} else if (!machine_device(m, q->account, q->device, r)) {
		r->status = ST_DEVICE_REMOVED;
	} else if ((ask == CONTACT_ASK_ALL || ask == CONTACT_ASK_SETTINGS) && q->key_len == 1) {
		ask_people(m, q, out);
	} else if (ask == CONTACT_ASK_INVITATIONS && q->key_len == 1) {
		invitation_list(m, q->account, out);
	} else if (ask == CONTACT_ASK_STATE && q->key_len == 2) {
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
