/* Monitors this account's labels in the key transparency log: its device lists, and on the primary
 * device, its phone number. Contacts accept whatever the log has for those, so only the
 * account itself can notice a forgery.
 *
 * An audit reads every version since the previous audit, and so also finds one that was withdrawn.
 * Versions before the first audit may belong to an earlier holder of the number, so that audit is
 * part of registration. Each device audits daily. It then checks the other labels that it has used
 * (keylog_proof.h) and the tree heads of its peers. If the server refuses any of these proofs, the
 * audit is incomplete, and the user is warned.
 *
 * The server could log a false holder just before a registration, and show a contact the log up to
 * there. The owner cannot notice that, so the contact watches the numbers that it has found, until
 * a newer head must have reached it. Another holder in any further version is reported. So is a
 * number that is hidden at a check, because its real owner may have registered it as hidden.
 *
 * A restore discards the end of the log. A watched number must then lead to the same account again
 * within a day, and the audit looks for the lists that this device has used (used_lists.h). */
#include "base/codec/big_endian.h"
#include "base/minmax.h"
#include "client/account/account.h"
#include "client/account/key_search.h"
#include "client/sessions/used_lists.h"

#include <stdio.h>
#include <string.h>
#include <time.h>

#define AUDIT_INTERVAL_MS 86400000ull
#define CHECK_INTERVAL_US (600 * 1000000ull) /* also the time limit of an attempt */
#define WATCH_MS (30 * 86400000ull)	     /* for which a number that was found is checked */
#define QUIET_ATTEMPTS 3 /* that may fail without a warning; so may those of one day */
#define PAGES_MAX 256	 /* of history in one attempt, because the server decides its length */

#define TABLE "client/account/monitor.tbl"
#include "base/codec/schema_declare.inc"
#define TABLE "client/account/monitor.tbl"
#include "base/codec/schema_define.inc"

struct audit_op {
	struct search_op base;
	struct quipu_key_log **out; /* NULL for the daily audit */
	bool started, complete;
	bool repeated_change; /* see repeat_change() */
	struct monitor_state state;
	struct audit_progress *progress; /* of the current label; points into `state` */
	struct buf entries;		 /* struct quipu_key_log_entry[], oldest first */
	struct buf due;			 /* struct keylog_label[] that remain to be checked */
	struct keylog_label label;	 /* the one that is being checked */
	unsigned pages;
	unsigned restarts;	 /* of the monitor, when `state` was loaded */
	unsigned searches;	 /* for the history of `label` */
	struct devlist previous; /* the list of the last entry in `entries` */
	char finding[300];	 /* the first forged version, or empty */
};

static struct monitor_state load_state(struct quipu *q)
{
	struct monitor_state state;
	struct buf b = BUF_INIT;

	if (db_value_get(q->db, DB_VALUE_MONITOR, 0, &b) ||
	    !monitor_state_get(&state, b.data, b.len))
		state = (struct monitor_state){ 0 };
	buf_release(&b);
	return state;
}

static void store_state(struct quipu *q, const struct monitor_state *state)
{
	struct buf b = BUF_INIT;

	monitor_state_put(&b, state);
	db_value_put(q->db, DB_VALUE_MONITOR, 0, b.data, b.len);
	buf_release(&b);
	numbers_on_own_change(q);
}

bool monitor_get_number(struct quipu *q, char e164[QUIPU_NUMBER_SIZE])
{
	const struct monitor_state state = load_state(q);

	memcpy(e164, state.number, QUIPU_NUMBER_SIZE);
	return state.listed;
}

static void restart(struct quipu *q, const char *number, struct monitor_state state)
{
	snprintf(state.number, sizeof state.number, "%s", number);
	store_state(q, &state);
	q->account_module->monitor.check_us = 0;
	q->account_module->monitor.restarts++;
}

void monitor_restart(struct quipu *q, const char *number)
{
	restart(q, number, (struct monitor_state){ 0 });
}

void monitor_change_number(struct quipu *q, const char *number)
{
	restart(q, number, (struct monitor_state){ .keys = load_state(q).keys });
}

/* An audit becomes due, so that any holder of the device repeats the request (poll_audit()). The
 * attempt that this aborts has not failed. Only the user can cause it, so the count starts anew. */
void monitor_set_pending_change(struct quipu *q, const struct number_change *change)
{
	const struct monitor_state old = load_state(q);
	struct monitor_state state = old;

	memcpy(state.next_number, change->number, sizeof state.next_number);
	memcpy(state.verification, change->verification, sizeof state.verification);
	state.audited_ms = 0;
	state.attempts = 0;
	restart(q, old.number, state);
}

bool monitor_get_pending_change(struct quipu *q, struct number_change *change)
{
	const struct monitor_state state = load_state(q);

	memcpy(change->number, state.next_number, sizeof change->number);
	memcpy(change->verification, state.verification, sizeof change->verification);
	return *change->number;
}

void monitor_export(struct quipu *q, struct buf *out)
{
	const struct monitor_state state = load_state(q);

	monitor_state_put(out, &state);
}

/* Reading the device lists again lets this device keep them for a restore. */
void monitor_import(struct quipu *q, struct bytes exported)
{
	struct monitor_state old, state;

	if (!monitor_state_get(&old, exported.data, exported.len))
		return;
	state = (struct monitor_state){ .evaluated = old.evaluated,
					.keys.baseline = old.keys.baseline,
					.directory = old.directory,
					.listed = old.listed };
	memcpy(state.next_number, old.next_number, sizeof state.next_number);
	memcpy(state.verification, old.verification, sizeof state.verification);
	restart(q, old.number, state);
}

/* ---- One label's history ----------------------------------------------------------------- */

static bool audits_keys(const struct audit_op *op)
{
	return op->progress == &op->state.keys;
}

static struct keylog_label current_label(const struct audit_op *op)
{
	return audits_keys(op) ? keylog_account_label(op->base.common.q->account) :
				 keylog_number_label(op->state.evaluated.tag);
}

static bool is_own_version(const struct audit_op *op, const struct key_log_answer *a, unsigned i)
{
	struct quipu *q = op->base.common.q;
	struct sessions_peer_info own;
	struct devlist list;

	if (!audits_keys(op))
		return !memcmp(op->state.evaluated.value, a->proof.records[i].value, SHA256_LEN);
	sessions_get_peer(q->sessions, q->account, &own);
	return a->lists[i].len && !devlist_decode(&list, a->lists[i].data, a->lists[i].len, NULL) &&
	       list.account == q->account && memcmp(list.aik, own.aik, sizeof own.aik) == 0 &&
	       devlist_signature_valid(&list) && !sessions_disowns_list(q->sessions, &list);
}

/* Lists the devices of `l` that `other` lacks. */
static void subtract_devices(const struct devlist *l, const struct devlist *other, uint32_t *out)
{
	for (const struct devlist_device *d = l->devices; d < l->devices + l->n; d++) {
		const struct devlist_device *same = devlist_device(other, d->device);

		if (!same || memcmp(same->identity, d->identity, sizeof d->identity) != 0)
			*out++ = d->device;
	}
	*out = 0;
}

/* Replaces *list with its successor. An erasure has no devices. */
static void compare_devices(struct devlist *list, struct bytes successor,
			    struct quipu_key_log_entry *entry)
{
	struct devlist next;

	static_assert(sizeof entry->added / sizeof *entry->added > DEVLIST_DEVICES_MAX,
		      "all devices and the final 0 must fit");
	if (!successor.len || devlist_decode(&next, successor.data, successor.len, NULL))
		next = (struct devlist){ 0 };
	subtract_devices(&next, list, entry->added);
	subtract_devices(list, &next, entry->removed);
	entry->new_identity = next.n && memcmp(next.aik, list->aik, sizeof next.aik) != 0;
	*list = next;
}

static void describe_devices(struct buf *out, const char *verb, const uint32_t *devices)
{
	if (*devices)
		buf_printf(out, "%s %s device%s", out->len ? " and" : ", which", verb,
			   devices[1] ? "s" : "");
	for (const uint32_t *d = devices; *d; d++)
		buf_printf(out, "%s %u", d == devices ? "" : ",", *d);
}

/* Describes how a logged list differs from the one that this device uses. */
static void describe_foreign_list(struct buf *out, struct quipu *q, struct bytes logged)
{
	struct quipu_key_log_entry entry;
	struct buf encoded = BUF_INIT;
	struct devlist own;

	sessions_encode_own_list(q->sessions, &encoded);
	if (encoded.len && !devlist_decode(&own, encoded.data, encoded.len, NULL)) {
		compare_devices(&own, logged, &entry);
		describe_devices(out, "adds", entry.added);
		describe_devices(out, "removes", entry.removed);
	}
	buf_release(&encoded);
}

static void note_forgery(struct audit_op *op, const struct quipu_key_log_entry *entry,
			 struct bytes list)
{
	time_t time_s = (time_t)min_u64(entry->time_ms / 1000, INT32_MAX * 4ull);
	struct buf devices = BUF_INIT;
	char date[32] = "";
	struct tm tm;

	if (gmtime_r(&time_s, &tm))
		strftime(date, sizeof date, "%Y-%m-%d %H:%M UTC", &tm);
	if (audits_keys(op))
		describe_foreign_list(&devices, op->base.common.q, list);
	buf_u8(&devices, 0);
	if (!*op->finding)
		snprintf(op->finding, sizeof op->finding, "the key log %s (version %u%s, dated %s)",
			 audits_keys(op) ? "has keys for this account that are not its own" :
					   "has assigned your phone number to another account",
			 entry->epoch, (const char *)devices.data, date);
	buf_release(&devices);
}

static void audit_version(struct audit_op *op, const struct key_log_answer *a, unsigned i)
{
	const struct keylog_record *record = &a->proof.records[i];
	struct audit_progress *progress = op->progress;
	struct quipu_key_log_entry entry = { .epoch = a->proof.first + i,
					     .time_ms = get_be64(record->time_ms) };
	bool own = is_own_version(op, a, i);
	/* A number that the log does not list can only not be found. */
	bool harmless = own || (!audits_keys(op) && keymap_is_empty(record->value));

	if (!harmless && (progress->owned || entry.epoch >= progress->baseline))
		note_forgery(op, &entry, a->lists[i]);
	if (audits_keys(op))
		sessions_keep_predecessor(op->base.common.q->sessions, a->lists[i]);
	else
		op->state.listed = own;
	if (entry.epoch != progress->versions + 1)
		return;
	progress->versions++;
	progress->owned |= own;
	memcpy(entry.list_hash, record->value, sizeof entry.list_hash);
	if (audits_keys(op) && op->out) {
		compare_devices(&op->previous, a->lists[i], &entry);
		entry.new_identity &= entry.epoch > 1;
		buf_put(&op->entries, &entry, sizeof entry);
	}
}

static void resume_audit(struct runtime_op *common)
{
	((struct audit_op *)common)->started = false;
	runtime_wake(common->q);
}

/* Returns true if the audit's progress belongs to a log that has been replaced. */
static bool is_obsolete(const struct audit_op *op)
{
	return op->restarts != op->base.common.q->account_module->monitor.restarts;
}

static void finish_label(struct audit_op *op);

static void on_records(struct search_op *base, const struct key_log_answer *a)
{
	struct audit_op *op = (struct audit_op *)base;

	if (is_obsolete(op)) {
		resume_audit(&base->common);
		return;
	}
	if (a->lacks_own_list)
		snprintf(op->finding, sizeof op->finding, KEY_LOG_LACKS_OWN_LIST);
	if (!op->progress->baseline || op->progress->baseline > a->proof.state.versions)
		op->progress->baseline = a->proof.state.versions ? a->proof.state.versions : 1;
	if (!audits_keys(op) && !op->progress->versions)
		op->progress->versions = op->progress->baseline - 1;
	for (unsigned i = 0; i < a->proof.n_records; i++)
		audit_version(op, a, i);
	if (!op->out)
		store_state(base->common.q, &op->state);
	if (*op->finding)
		search_fail_with_alarm(base, op->finding);
	else if (op->progress->versions >= a->proof.state.versions)
		finish_label(op);
	else if (++op->pages > PAGES_MAX)
		runtime_op_fail(&base->common, QUIPU_ERR_SERVER, "key-log-unchecked",
				"%s: its history has %u versions", base->action,
				a->proof.state.versions);
	else
		search_label(base, op->label, op->progress->versions + 1, on_records);
}

/* The first search is for the latest version, because only that waits for recent changes. */
static void start_label(struct audit_op *op, struct audit_progress *progress)
{
	op->progress = progress;
	op->label = current_label(op);
	search_label(&op->base, op->label, 0, on_records);
}

/* ---- The numbers of other accounts ------------------------------------------------------- */

static void store_found(struct quipu *q, const struct found_number *found)
{
	struct buf b = BUF_INIT;

	found_number_put(&b, found);
	db_value_put(q->db, DB_VALUE_FOUND_NUMBER, get_be64(found->tag), b.data, b.len);
	buf_release(&b);
}

/* Returns true if the proof shows another holder, or none at present, or if there are more new
 * versions than one proof holds. Advances found->versions. */
static bool holder_has_changed(struct found_number *found, const struct keylog_result *r)
{
	for (unsigned i = 0; i < r->n_records; i++) {
		const uint8_t *value = r->records[i].value;
		uint32_t version = r->first + i;

		if (memcmp(value, found->value, SHA256_LEN) != 0 &&
		    (!keymap_is_empty(value) || version == r->state.versions))
			return true;
		found->versions += version == found->versions + 1;
	}
	return r->state.versions < found->versions ||
	       r->state.versions - found->versions > KEYLOG_RECORDS_MAX;
}

/* Likewise after a restore, for a proof of the latest version. The owner gets a day to return. */
static bool holder_is_lost(struct quipu *q, struct found_number *found,
			   const struct keylog_result *r)
{
	if (keymap_is_empty(keylog_last_value(r)))
		return runtime_steady_ms(q) - found->restored_ms >= AUDIT_INTERVAL_MS;
	found->restored_ms = 0;
	found->found_ms = runtime_steady_ms(q);
	found->versions = r->state.versions;
	return memcmp(keylog_last_value(r), found->value, SHA256_LEN) != 0;
}

/* Compares a proof of a number's label with an earlier lookup. Returns the first version that has
 * yet to be compared, or 0 if the number is not watched any more. */
static uint32_t check_found_number(struct quipu *q, const uint8_t tag[16],
				   const struct keylog_result *r)
{
	struct quipu_error notice;
	struct found_number found;
	struct buf b = BUF_INIT;
	bool changed, watched = !db_value_get(q->db, DB_VALUE_FOUND_NUMBER, get_be64(tag), &b) &&
				found_number_get(&found, b.data, b.len);

	buf_release(&b);
	if (!watched)
		return 0;
	changed = found.restored_ms ? holder_is_lost(q, &found, r) : holder_has_changed(&found, r);
	if (changed) {
		runtime_fail(&notice, QUIPU_ERR_VERIFY, "number-changed",
			     "the phone number with which you found this account has since been "
			     "hidden or reassigned. If you did not expect that, compare safety "
			     "numbers");
		security_store(q, found.account, &notice);
	}
	if (found.versions == r->state.versions && !found.restored_ms)
		found.checked_ms = runtime_steady_ms(q);
	watched = !changed && found.checked_ms < found.found_ms + WATCH_MS;
	if (watched)
		store_found(q, &found);
	else
		db_value_put(q->db, DB_VALUE_FOUND_NUMBER, get_be64(tag), NULL, 0);
	if (!watched)
		return 0;
	return found.restored_ms ? UINT32_MAX : found.versions + 1;
}

void monitor_on_number_proven(struct quipu *q, const uint8_t tag[16], uint64_t account,
			      const struct keylog_result *r)
{
	struct found_number found = { .account = account, .versions = r->state.versions };

	if (check_found_number(q, tag, r) || !account || account == q->account)
		return;
	found.found_ms = found.checked_ms = runtime_steady_ms(q);
	memcpy(found.tag, tag, sizeof found.tag);
	memcpy(found.value, keylog_last_value(r), sizeof found.value);
	store_found(q, &found);
}

/* The intervals between the checks double. */
static void add_if_due(void *arg, uint64_t id, struct bytes value)
{
	struct audit_op *op = arg;
	struct keylog_label label;
	struct found_number found;

	(void)id;
	if (!found_number_get(&found, value.data, value.len) ||
	    (!op->out && !found.restored_ms &&
	     runtime_steady_ms(op->base.common.q) + found.found_ms < 2 * found.checked_ms))
		return;
	label = keylog_number_label(found.tag);
	buf_put(&op->due, &label, sizeof label);
}

/* ---- The audit --------------------------------------------------------------------------- */

static void return_result(struct audit_op *op)
{
	struct quipu_key_log *log = result_new(sizeof *log);
	const uint8_t *key;
	const struct keylog_head *head = key_log_head(op->base.common.q->sessions, &key);

	log->size = head->size;
	log->time_ms = head->time_s * 1000;
	memcpy(log->key, key, sizeof log->key);
	memcpy(log->number, op->state.number, sizeof log->number);
	log->discoverable = op->state.listed;
	log->n = op->entries.len / sizeof *log->items;
	log->items = result_copy(log, op->entries.data, op->entries.len);
	*op->out = log;
}

/* Returns the version from which the label's history must be read, or 0 if the label is checked. */
static uint32_t next_version(struct audit_op *op, const struct keylog_result *previous)
{
	struct quipu *q = op->base.common.q;
	uint64_t account = keylog_label_account(&op->label);
	uint32_t next = 0;

	if (account)
		next = used_lists_first_unproven(q->sessions, account);
	else if (op->label.kind == KEYLOG_NUMBER)
		next = check_found_number(q, op->label.id, previous);
	/* A number gets one more search at most, so its owner cannot prolong the audit. */
	if (next > previous->state.versions || op->searches++ == (account ? USED_LISTS_MAX : 1))
		return 0;
	return next;
}

static void check_next_label(struct search_op *base, const struct key_log_answer *previous)
{
	struct audit_op *op = (struct audit_op *)base;
	uint32_t next;

	if (is_obsolete(op)) {
		resume_audit(&base->common);
		return;
	}
	next = previous ? next_version(op, &previous->proof) : 0;
	if (next) {
		search_label(base, op->label, next, check_next_label);
		return;
	}
	op->searches = 0;
	op->complete = !op->due.len;
	if (op->due.len) {
		op->due.len -= sizeof op->label;
		memcpy(&op->label, op->due.data + op->due.len, sizeof op->label);
		search_label(base, op->label, 0, check_next_label);
		return;
	}
	if (op->out)
		return_result(op);
	runtime_op_succeed(&base->common);
}

static void on_own_number_evaluated(struct search_op *base)
{
	struct audit_op *op = (struct audit_op *)base;
	struct evaluated_number *evaluated = &op->state.evaluated;

	/* Under another key, the number has a new label, and no earlier holder. */
	if (op->state.directory.baseline &&
	    memcmp(evaluated->tag, base->discovery.numbers[0].tag, sizeof evaluated->tag) != 0)
		op->state.directory = (struct audit_progress){ .baseline = 1 };
	memcpy(evaluated->oprf_key, base->oprf_key, sizeof evaluated->oprf_key);
	memcpy(evaluated->tag, base->discovery.numbers[0].tag, sizeof evaluated->tag);
	discovery_log_value(&base->discovery.numbers[0], base->common.q->account, evaluated->value);
	start_label(op, &op->state.directory);
}

static void on_oprf_key(struct search_op *base, const struct key_log_answer *a)
{
	struct audit_op *op = (struct audit_op *)base;

	if (memcmp(keylog_last_value(&a->proof), op->state.evaluated.oprf_key, OPRF_ELEMENT) == 0)
		start_label(op, &op->state.directory);
	else
		search_evaluate_numbers(base, on_own_number_evaluated);
}

static void finish_label(struct audit_op *op)
{
	op->base.discovery.batch.n = 0;
	if (audits_keys(op) &&
	    !discovery_add(&op->base.discovery, op->state.number, op->base.common.q->rand, NULL)) {
		if (keymap_is_empty(op->state.evaluated.oprf_key))
			search_evaluate_numbers(&op->base, on_own_number_evaluated);
		else
			search_label(&op->base, (struct keylog_label){ .kind = KEYLOG_OPRF_KEY }, 0,
				     on_oprf_key);
		return;
	}
	key_log_list_due(op->base.common.q->sessions, &op->due);
	db_value_each(op->base.common.q->db, DB_VALUE_FOUND_NUMBER, add_if_due, op);
	check_next_label(&op->base, NULL);
}

static void on_change_repeated(struct runtime_op *common, const struct runtime_response *r)
{
	if (!is_obsolete((struct audit_op *)common) &&
	    !registration_is_running(common->q->account_module))
		registration_settle_change(common->q, r);
	resume_audit(common);
}

/* An audit sends one request, even if it is suspended. Two processes could otherwise take the
 * device from each other for as long as the server withholds the response. */
static void repeat_change(struct audit_op *op)
{
	if (op->repeated_change)
		runtime_op_fail(&op->base.common, QUIPU_ERR_NETWORK, "number-unconfirmed", "%s: %s",
				op->base.action, quipu_explain("number-unconfirmed"));
	else
		registration_send_change(&op->base.common, 0, on_change_repeated);
	op->repeated_change = true;
}

/* An audit for the user covers the whole history, and leaves the daily one's progress alone. */
static void poll_audit(struct runtime_op *common)
{
	struct audit_op *op = (struct audit_op *)common;
	struct quipu *q = common->q;

	/* The next attempt continues where this one has stopped. */
	if (!op->out && clock_us(q->clock) >= q->account_module->monitor.check_us) {
		runtime_op_fail(common, QUIPU_ERR_TIMEOUT, "timeout", "%s: the server is too slow",
				op->base.action);
		return;
	}
	if (op->started || runtime_is_replaying(q) || (op->out && account_awaits_publication(q)) ||
	    (op->out && sessions_unlisted(q->sessions) &&
	     sessions_lookup_pending(q->sessions, q->account)))
		return;
	op->state = load_state(q);
	if (*op->state.next_number && registration_is_running(q->account_module))
		return;
	op->started = true;
	op->restarts = q->account_module->monitor.restarts;
	if (op->out) {
		op->state.listed = false;
		op->state.keys = (struct audit_progress){ .baseline = op->state.keys.baseline };
		op->state.directory =
			(struct audit_progress){ .baseline = op->state.directory.baseline };
	}
	op->previous.n = 0;
	buf_clear(&op->entries);
	buf_clear(&op->due);
	if (sessions_unlisted(q->sessions))
		account_fail_unlisted(common);
	else if (!op->out && !key_log_own_epoch(q->sessions))
		runtime_op_fail(common, QUIPU_ERR_SERVER, "publish",
				"%s: the device list is not published", op->base.action);
	else if (runtime_replay_is_due(q)) /* the number may still have its previous holder */
		runtime_op_fail(common, QUIPU_ERR_SERVER, "restoring", "%s: %s", op->base.action,
				quipu_explain("restoring"));
	else if (*op->state.next_number) /* the former number may have a new owner */
		repeat_change(op);
	else
		start_label(op, &op->state.keys);
}

static void release_audit(struct runtime_op *common)
{
	struct audit_op *op = (struct audit_op *)common;

	/* An alert is repeated daily, and not at every attempt. */
	if (!op->out && (op->complete || op->base.alarmed) && !is_obsolete(op)) {
		op->state.audited_ms = clock_wall_ms(common->q->clock);
		op->state.attempts = 0;
		store_state(common->q, &op->state);
	}
	if (!op->out) {
		common->q->account_module->monitor.running = false;
		common->q->account_module->monitor.not_cosigned = op->base.not_cosigned;
		runtime_wake(common->q);
	}
	buf_release(&op->entries);
	buf_release(&op->due);
}

static struct audit_op *start_audit(struct quipu *q, struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct audit_op),
						     .needs = RUNTIME_ACTIVE | RUNTIME_DEVICE,
						     .resume = resume_audit,
						     .poll = poll_audit,
						     .release = release_audit };
	struct audit_op *op = runtime_op_start(q, &type, user);

	if (op)
		op->base.action = "cannot complete the audit of the key log";
	runtime_wake(q);
	return op;
}

int quipu_audit_keys(struct quipu *q, struct quipu_key_log **log, struct quipu_op *user)
{
	struct audit_op *op = start_audit(q, user);

	*log = NULL;
	if (!op)
		return user->error.code;
	op->out = log;
	return QUIPU_OK;
}

void monitor_warn_if_failing(struct quipu *q)
{
	struct monitor_state state = load_state(q);
	uint64_t now_ms = clock_wall_ms(q->clock);
	bool lacks_baseline = *state.number && !state.directory.baseline;

	if (!state.attempts || now_ms - state.warned_ms < AUDIT_INTERVAL_MS ||
	    (!lacks_baseline &&
	     (state.attempts < QUIET_ATTEMPTS ||
	      state.last_attempt_ms - state.first_attempt_ms < AUDIT_INTERVAL_MS)))
		return;
	state.warned_ms = now_ms;
	store_state(q, &state);
	runtime_warn(
		q, QUIPU_ERR_SERVER, "key-log-unchecked", "%s%s",
		lacks_baseline ?
			"the server has not proven that your phone number leads to this account" :
			"for over a day, the server has not proven all keys that this device uses",
		q->account_module->monitor.not_cosigned ?
			"; it reports that its witnesses have not confirmed the latest keys yet" :
			"");
}

void monitor_start(struct quipu *q)
{
	struct account *a = q->account_module;
	struct monitor_state state = load_state(q);
	uint64_t now_ms = clock_wall_ms(q->clock);

	if (a->monitor.running)
		return;
	a->monitor.check_us = clock_us(q->clock) + CHECK_INTERVAL_US;
	if (now_ms - state.audited_ms < AUDIT_INTERVAL_MS)
		return;
	if (!state.attempts++ || state.first_attempt_ms > now_ms)
		state.first_attempt_ms = now_ms;
	state.last_attempt_ms = now_ms;
	store_state(q, &state);
	a->monitor.running = start_audit(q, NULL) != NULL;
}

void monitor_poll(struct quipu *q)
{
	if (q->account_module->monitor.running || clock_us(q->clock) < monitor_deadline_us(q))
		return;
	monitor_warn_if_failing(q);
	monitor_start(q);
}

uint64_t monitor_deadline_us(struct quipu *q)
{
	const struct account *a = q->account_module;
	unsigned status;

	/* The server must not be able to postpone the attempts, because only they cause a warning.
	 * So they wait neither for the inbox nor for the prekeys. */
	if (!runtime_wants_connection(q) || !runtime_is_connected(q) ||
	    (!a->monitor.running && !key_log_own_epoch(q->sessions) &&
	     !sessions_publish_failures(q->sessions, &status)))
		return UINT64_MAX;
	return a->monitor.check_us;
}

static void collect_found(void *all, uint64_t id, struct bytes value)
{
	struct found_number found;

	(void)id;
	if (found_number_get(&found, value.data, value.len) && !found.restored_ms)
		buf_put(all, &found, sizeof found);
}

/* A new baseline would excuse whatever the server has logged since the last audit, and a new count
 * of attempts would postpone the warning. */
void monitor_on_new_log(struct quipu *q)
{
	const struct monitor_state old = load_state(q);
	struct monitor_state state = old;
	struct buf all = BUF_INIT;

	state.keys = (struct audit_progress){ .baseline = old.keys.baseline };
	state.directory = (struct audit_progress){ .baseline = old.directory.baseline };
	state.audited_ms = 0;
	restart(q, old.number, state);
	db_value_each(q->db, DB_VALUE_FOUND_NUMBER, collect_found, &all);
	for (size_t at = 0; at < all.len; at += sizeof(struct found_number)) {
		struct found_number *found = (void *)(all.data + at);

		found->restored_ms = max_u64(runtime_steady_ms(q), 1);
		store_found(q, found);
	}
	buf_release(&all);
}

int quipu_reset_key_log(struct quipu *q, struct quipu_error *error)
{
	int rv = runtime_enter(q, RUNTIME_ACCOUNT | RUNTIME_DEVICE, error);
	struct err e;

	if (rv)
		return rv;
	monitor_on_new_log(q);
	if (sessions_key_log_reset(q->sessions, &e))
		rv = runtime_fail_err(error, &e);
	return runtime_leave(q, rv, error);
}
