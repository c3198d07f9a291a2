/* libquipu's module for the phone numbers of accounts (docs/decisions/0100-verified-numbers.md).
 *
 * A one-to-one message claims its sender's number, unless that is hidden from discovery. The
 * account state has the numbers of the user's correspondents, for other devices and for backups.
 * Neither source is believed: a number is shown only after this device has looked it up, and the
 * key log has led to the same account. The lookup is repeated weekly, and whenever a claim
 * differs. */
#include "base/minmax.h"
#include "base/proto/message_class.h"
#include "base/token_bucket.h"
#include "client/account/account.h"
#include "client/contacts/backoff.h"
#include "client/contacts/names.h"
#include "client/contacts/number_store.h"
#include "client/sessions/account_state.h"
#include "client/timeline/model/rows.h"

#define MINUTE_US (60 * 1000000ull)
#define HOUR_MS 3600000ull
#define RECHECK_MS (7 * 24 * HOUR_MS)
#define REPEAT_MS (24 * HOUR_MS) /* before a message's refuted claim causes another lookup */
#define ACCOUNT_BURST 3		 /* lookups that one account can cause; one more per hour */

/* The causes of lookups, most urgent first. Their rates leave most of the server's daily limit of
 * lookups to the user. */
enum cause { CORRESPONDENT_CLAIM, STRANGER_CLAIM, RECHECK, CAUSES };

static const struct {
	uint32_t burst;
	uint64_t interval_us;
} rates[CAUSES] = {
	[CORRESPONDENT_CLAIM] = { 200, 5 * MINUTE_US },
	[STRANGER_CLAIM] = { 20, 10 * MINUTE_US },
	[RECHECK] = { 10, 10 * MINUTE_US },
};

struct numbers {
	bool own_checked;
	uint64_t own_claim; /* for outgoing messages */
	uint64_t checksum;  /* of the tables of the account state, when they were last read */
	uint64_t scan_us;   /* monotonic time at which the records must be inspected again */
	uint64_t buckets_us[CAUSES];
	bool running;
	struct backoff backoff;
	/* These save a read of the database for most messages. */
	uint64_t last_sender, last_claim, last_recipient;
};

static void write_shared(struct quipu *q, uint64_t account, uint64_t number)
{
	uint8_t key[8], value[8];
	struct crdt delta;

	put_be64(value, number);
	crdt_init(&delta);
	crdt_write(&delta, CRDT_NUMBER, crdt_conversation_key(key, account),
		   bytes_of(value, number ? sizeof value : 0));
	account_state_update(q->sessions, &delta, NULL);
	crdt_release(&delta);
}

/* ---- This account's number --------------------------------------------------------------- */

/* The server does not announce changes of the settings, so CRDT_HIDDEN does. Until the settings are
 * known, the audit of the key log decides. */
static bool own_number_is_hidden(struct quipu *q, bool listed)
{
	uint8_t key[8];
	const struct crdt_entry *entry = crdt_find(runtime_account_state(q), CRDT_HIDDEN,
						   crdt_conversation_key(key, q->account));
	uint64_t shared = entry ? entry->number : 0, version, local;
	struct crdt delta;
	bool discovery;

	if (!settings_get_discovery(q, &discovery, &version))
		return shared ? shared & 1 : !listed;
	local = version << 1 | !discovery;
	if (local > shared && (local ^ shared) & 1) {
		crdt_init(&delta);
		crdt_raise(&delta, CRDT_HIDDEN, bytes_of(key, sizeof key), local);
		account_state_update(q->sessions, &delta, NULL);
		crdt_release(&delta);
	}
	/* A stolen device can write any version, so only the server can reveal the number again. */
	return (local | max_u64(local, shared)) & 1;
}

static void check_own_number(struct quipu *q)
{
	uint64_t number = number_in_account_state(q, q->account), registered;
	char e164[QUIPU_NUMBER_SIZE];
	bool listed = monitor_get_number(q, e164);

	/* Once a transfer of the role has begun, the next device may have changed the number. */
	registered = sessions_is_primary(q->sessions) && !sessions_next_primary(q->sessions) ?
			     number_parse(e164) :
			     0;
	if (registered && registered != number)
		write_shared(q, q->account, number = registered);
	q->numbers->own_claim = number && !own_number_is_hidden(q, listed) ? number : 0;
	q->numbers->own_checked = true;
}

void numbers_on_own_change(struct quipu *q)
{
	q->numbers->own_checked = false;
}

/* ---- Claims and their lookups ------------------------------------------------------------ */

/* Only an action of the user makes a correspondent, so strangers cannot fill the account state. */
static bool is_correspondent(struct quipu *q, uint64_t account)
{
	struct summary s;

	summary_get(q, account, &s);
	return s.answered || contacts_is_saved(q, account);
}

static uint64_t valid_number(uint64_t number)
{
	char e164[QUIPU_NUMBER_SIZE];

	return number_format(e164, number) ? number : 0;
}

/* A claim of no number causes a lookup of the proven one. */
static void set_claim(struct quipu *q, struct number_record *r, uint64_t number)
{
	r->claimed = number;
	r->pending = number != r->proven;
	q->numbers->scan_us = 0;
}

static bool repeats_claim(struct quipu *q, const struct number_record *r, uint64_t number)
{
	return number == r->claimed && (r->pending || number == r->proven ||
					clock_wall_ms(q->clock) - r->checked_ms < REPEAT_MS);
}

static uint64_t number_to_check(const struct number_record *r)
{
	return r->pending && r->claimed ? r->claimed : r->proven;
}

/* A number belongs to one account at most. */
static void withdraw_from_others(struct quipu *q, uint64_t number, uint64_t holder)
{
	uint64_t account = number_resolve(q, number);
	struct number_record r;

	if (!account || account == holder || account == q->account)
		return;
	r = number_record_load(q, account);
	r.pending &= r.claimed != 0;
	r.proven = 0;
	number_record_store(q, account, &r);
}

static void store_result(struct quipu *q, uint64_t account, uint64_t number, bool proven)
{
	struct number_record r = number_record_load(q, account);

	if (!r.pending && number != r.proven)
		r.claimed = number; /* so that a message without it causes a check */
	r.pending &= number != number_to_check(&r);
	r.proven = proven ? number : 0;
	r.pending &= r.claimed != r.proven;
	r.checked_ms = clock_wall_ms(q->clock);
	number_record_store(q, account, &r);
}

void numbers_on_lookup(struct quipu *q, const char *e164, uint64_t holder, uint64_t claimant)
{
	uint64_t number = number_parse(e164);
	const struct number_record r = number_record_load(q, claimant);

	if (holder || !claimant)
		withdraw_from_others(q, number, holder);
	/* The claimant may have been forgotten, or have made another claim, during the lookup. */
	if (claimant && number == number_to_check(&r))
		store_result(q, claimant, number, holder == claimant);
	else if (!claimant && holder && holder != q->account)
		store_result(q, holder, number, true);
	q->numbers->backoff = (struct backoff){ 0 };
	q->numbers->scan_us = 0;
}

void numbers_on_check_ended(struct quipu *q, bool failed)
{
	if (failed)
		backoff_fail(&q->numbers->backoff, q);
	q->numbers->running = false;
	q->numbers->scan_us = 0;
	runtime_wake(q);
}

static void adopt_shared_numbers(struct quipu *q)
{
	const struct crdt *state = runtime_account_state(q);
	struct buf accounts = BUF_INIT;

	for (size_t i = crdt_first(state, CRDT_NUMBER);
	     i < state->n && state->entries[i]->table == CRDT_NUMBER; i++)
		buf_u64(&accounts, get_be64(state->entries[i]->key.data));
	for (size_t at = 0; at < accounts.len; at += 8) {
		uint64_t account = get_u64(accounts.data + at);
		uint64_t shared = number_in_account_state(q, account);
		struct number_record r = number_record_load(q, account);

		if (account == q->account || is_group_id(account) || shared == r.shared)
			continue;
		r.shared = shared;
		/* Even a refuted claim awaits a new lookup before inspect_record() overwrites it.
		 * Otherwise, devices with different results would overwrite each other for ever. */
		set_claim(q, &r, valid_number(shared));
		number_record_store(q, account, &r);
	}
	buf_release(&accounts);
}

/* Shares or discards a record as needed. Returns the cause of its next lookup with the time until
 * then, or CAUSES if it needs none. */
static enum cause inspect_record(struct quipu *q, struct number_entry *entry, uint64_t *wait_ms)
{
	struct number_record *r = &entry->record;
	uint64_t age_ms = clock_wall_ms(q->clock) - r->checked_ms;
	struct summary s;

	if (r->pending) {
		*wait_ms = token_bucket_wait(r->lookups_ms, runtime_steady_ms(q), ACCOUNT_BURST,
					     HOUR_MS);
		return r->shared || is_correspondent(q, entry->account) ? CORRESPONDENT_CLAIM :
									  STRANGER_CLAIM;
	}
	if (r->proven != r->shared && (r->shared || is_correspondent(q, entry->account))) {
		write_shared(q, entry->account, r->shared = r->proven);
		number_record_store(q, entry->account, r);
	}
	*wait_ms = RECHECK_MS - min_u64(age_ms, RECHECK_MS);
	if (*wait_ms || r->shared)
		return r->proven ? RECHECK : CAUSES;
	summary_get(q, entry->account, &s);
	if (r->proven && s.n_received)
		return RECHECK;
	number_record_store(q, entry->account, NULL);
	return CAUSES;
}

static void start_lookup(struct quipu *q, struct number_entry *entry, enum cause cause)
{
	struct numbers *n = q->numbers;
	char e164[QUIPU_NUMBER_SIZE];

	/* A failed attempt is the server's fault, and its repetition is free. */
	if (!n->backoff.failures) {
		token_bucket_charge(&n->buckets_us[cause], clock_us(q->clock),
				    rates[cause].interval_us);
		token_bucket_charge(&entry->record.lookups_ms, runtime_steady_ms(q), HOUR_MS);
		number_record_store(q, entry->account, &entry->record);
	}
	number_format(e164, number_to_check(&entry->record));
	n->running = true;
	if (!find_check_claim(q, e164, entry->account))
		numbers_on_check_ended(q, true);
}

static void scan_records(struct quipu *q)
{
	struct numbers *n = q->numbers;
	uint64_t now_us = clock_us(q->clock), sleep_us = 60 * MINUTE_US, wait_ms;
	struct number_entry *next = NULL;
	enum cause next_cause = CAUSES;
	struct buf entries = BUF_INIT;

	number_record_list(q, &entries);
	for (size_t at = 0; at < entries.len; at += sizeof *next) {
		struct number_entry *entry = (void *)(entries.data + at);
		enum cause cause = inspect_record(q, entry, &wait_ms);
		uint64_t wait_us;

		if (cause == CAUSES)
			continue;
		wait_us = max_u64(1000 * wait_ms,
				  token_bucket_wait(n->buckets_us[cause], now_us,
						    rates[cause].burst, rates[cause].interval_us));
		if (wait_us) {
			sleep_us = min_u64(sleep_us, wait_us);
		} else if (cause < next_cause) {
			next = entry;
			next_cause = cause;
		}
	}
	n->scan_us = now_us + sleep_us;
	n->last_sender = 0;
	if (next)
		start_lookup(q, next, next_cause);
	prim_wipe_buf(&entries);
}

/* ---- Module ------------------------------------------------------------------------------ */

static void on_open(struct quipu *q)
{
	q->numbers = runtime_alloc(q, sizeof *q->numbers);
}

static void on_started(struct quipu *q)
{
	struct numbers *n = q->numbers;

	n->checksum = n->scan_us = n->last_sender = n->last_recipient = 0;
	n->own_checked = false;
}

/* A resent message lacks the fields that concern only the transmission. */
static void on_delivery(struct quipu *q, const struct delivery_event *ev, const struct content *c)
{
	struct numbers *n = q->numbers;
	struct number_record r;
	uint64_t number;

	if (ev->type == DELIVERY_EV_STATE && ev->state == DELIVERY_LIVE)
		n->backoff.until_us = 0;
	if (ev->type != DELIVERY_EV_RECORD || !c || content_class(c->kind) != CLASS_MESSAGE ||
	    ev->record->group || ev->record->replayed || ev->record->from == q->account ||
	    (ev->record->from == n->last_sender && c->number == n->last_claim))
		return;
	n->last_sender = ev->record->from;
	n->last_claim = c->number;
	r = number_record_load(q, n->last_sender);
	number = valid_number(c->number);
	if (repeats_claim(q, &r, number))
		return;
	set_claim(q, &r, number);
	number_record_store(q, n->last_sender, &r);
}

static void on_sessions(struct quipu *q, const struct sessions_event *ev)
{
	if (ev->type != SESSIONS_EV_FORGOTTEN || is_correspondent(q, ev->account))
		return;
	number_record_store(q, ev->account, NULL);
	q->numbers->last_sender = 0;
}

static void on_outgoing(struct quipu *q, uint64_t to, struct content *c)
{
	struct numbers *n = q->numbers;
	struct number_record r;

	if (is_group_id(to) || content_class(c->kind) != CLASS_MESSAGE)
		return;
	c->number = n->own_claim;
	if (to == n->last_recipient)
		return;
	n->last_recipient = to;
	r = number_record_load(q, to);
	if (r.proven != r.shared) {
		n->scan_us = 0;
		runtime_wake(q);
	}
}

static uint64_t deadline_us(struct quipu *q)
{
	const struct numbers *n = q->numbers;

	if (n->running || !runtime_wants_connection(q) || !runtime_caught_up(q))
		return UINT64_MAX;
	return max_u64(n->scan_us, n->backoff.until_us);
}

static void on_poll(struct quipu *q)
{
	const uint64_t *checksums = runtime_account_state(q)->checksums;
	uint64_t checksum = (checksums[CRDT_NUMBER] * 31 + checksums[CRDT_HIDDEN]) * 31 +
			    checksums[CRDT_NAME];
	struct numbers *n = q->numbers;

	if (checksum != n->checksum) {
		n->checksum = checksum;
		n->own_checked = false;
		n->scan_us = 0;
		adopt_shared_numbers(q);
	}
	if (!n->own_checked)
		check_own_number(q);
	if (deadline_us(q) <= clock_us(q->clock))
		scan_records(q);
}

static bool is_busy(struct quipu *q)
{
	return !q->numbers->backoff.failures &&
	       (q->numbers->running || deadline_us(q) <= clock_us(q->clock));
}

const struct runtime_module numbers_module = {
	.open = on_open,
	.started = on_started,
	.invalidate = numbers_on_own_change,
	.on_delivery = on_delivery,
	.on_sessions = on_sessions,
	.on_outgoing = on_outgoing,
	.poll = on_poll,
	.deadline_us = deadline_us,
	.busy = is_busy,
};
