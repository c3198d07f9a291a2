/* Implements client/quipu_backup.h, and schedules the runs. */
#include "base/backoff.h"
#include "base/minmax.h"
#include "client/account/account.h"
#include "client/attachments/module.h"
#include "client/backup/objects.h"
#include "client/timeline/model/rows.h"

#include <stdio.h>

#define TABLE "client/backup/state.tbl"
#include "base/codec/schema_define.inc"

/* A backup reads the whole history, so a larger one waits longer after a change. */
#define INTERVAL_PER_CHUNK_MS 600000ull
#define INTERVAL_MIN_MS 3600000ull
#define INTERVAL_MAX_MS 86400000ull /* also without new messages, for settings and contacts */
#define TIMER_SPEEDUP 6 /* divides the interval after a change of a disappearing-message timer */
#define CHECK_INTERVAL_MS 600000
#define START_DELAY_MS 20000 /* a process that only sends a message does not start a backup */
#define RETRY_MIN_MS 2000
#define RETRY_MAX_MS 3600000

static_assert(QUIPU_RECOVERY_KEY_SIZE == RECOVERY_KEY_TEXT_SIZE, "both hold a recovery key");

struct backup {
	struct backup_run *run;	    /* until it is released */
	uint64_t check_us;	    /* monotonic time of the next check whether a run is due */
	bool requested;		    /* the next run is due, whatever the age of the backup */
	bool restore_due;	    /* a restore is neither finished nor failing */
	unsigned failures;	    /* in a row */
	uint64_t started, ended;    /* the numbers of the latest such runs */
	struct quipu_error outcome; /* of the one that has ended */
};

/* ---- State ------------------------------------------------------------------------------- */

static void load_state(struct quipu *q, struct backup_state *state)
{
	struct buf b = BUF_INIT;

	if (db_value_get(q->db, DB_VALUE_BACKUP, 0, &b) || !backup_state_get(state, b.data, b.len))
		*state = (struct backup_state){ 0 };
	prim_wipe_buf(&b);
}

static void store_state(struct quipu *q, const struct backup_state *state)
{
	struct buf b = BUF_INIT;

	buf_reserve(&b, 2 * sizeof *state);
	backup_state_put(&b, state);
	db_value_put(q->db, DB_VALUE_BACKUP, 0, b.data, b.len);
	prim_wipe_buf(&b);
	runtime_emit_change(q, QUIPU_EVENT_BACKUP, 0);
}

void backup_store_state(struct backup_run *run)
{
	store_state(run->op.q, &run->state);
}

/* ---- Runs -------------------------------------------------------------------------------- */

static void check_after(struct quipu *q, uint64_t ms)
{
	q->backup->check_us = clock_us(q->clock) + ms * 1000;
}

void *backup_start_run(struct quipu *q, const struct runtime_op_type *type, const char *action)
{
	struct backup_run *run = runtime_op_start(q, type, NULL);

	if (!run)
		return NULL;
	q->backup->run = run;
	q->backup->started++;
	run->action = action;
	load_state(q, &run->state);
	backup_derive_keys(&run->keys, run->state.key);
	runtime_emit_change(q, QUIPU_EVENT_BACKUP, 0);
	return run;
}

/* A run must not delay a handover, which cancels it instead. */
void backup_never_resume(struct runtime_op *op)
{
	runtime_op_fail(op, QUIPU_ERR_CANCELED, "canceled", "the backup was interrupted");
}

static void cancel_run(struct quipu *q)
{
	struct backup_run *run = q->backup->run;

	if (!run)
		return;
	if (run->stop)
		run->stop(run);
	backup_never_resume(&run->op);
}

/* The stored state is used, because the run's own may be ahead of a transaction that failed. */
static void store_outcome(struct quipu *q, const struct quipu_error *error)
{
	struct backup_state state;

	load_state(q, &state);
	if (state.state == QUIPU_BACKUP_OFF)
		return;
	state.error_code = (uint8_t)-error->code;
	snprintf(state.error_name, sizeof state.error_name, "%s", error->name);
	snprintf(state.error_message, sizeof state.error_message, "%s", error->message);
	store_state(q, &state);
	prim_wipe(&state, sizeof state);
}

void backup_release_run(struct runtime_op *op)
{
	struct backup *b = op->q->backup;

	cancel_run(op->q);
	b->run = NULL;
	runtime_wake(op->q);
	if (op->error.code == QUIPU_ERR_CANCELED)
		return;
	b->ended = b->started;
	b->outcome = op->error;
	b->restore_due = false;
	b->failures = op->error.code ? b->failures + 1 : 0;
	check_after(op->q, b->failures ?
				   backoff_delay(RETRY_MIN_MS, RETRY_MAX_MS, b->failures - 1) :
				   START_DELAY_MS);
	if (op->q->sessions && op->error.code != QUIPU_ERR_STORAGE)
		store_outcome(op->q, &op->error);
}

static void on_root(struct runtime_op *op, const struct runtime_response *r)
{
	struct backup_run *run = (struct backup_run *)op;
	struct buf encrypted = BUF_INIT;
	struct backup_root root;
	int rv;

	if (!r->ok && r->status != 404) {
		runtime_op_fail_response(op, r, run->action);
		return;
	}
	json_get_buf(json_object_get(r->json, "root"), &encrypted);
	rv = backup_decrypt_root(&run->keys, op->q->account, buf_bytes(&encrypted), &root);
	run->other_key = rv == ERR_PERM;
	if (!rv)
		run->root = (struct backup_root){ .sequence = root.sequence,
						  .time_ms = root.time_ms,
						  .messages = root.messages,
						  .manifest = root.manifest };
	prim_wipe(&root, sizeof root);
	buf_release(&encrypted);
	run->next(run);
}

void backup_fetch_root(struct backup_run *run, void (*next)(struct backup_run *run))
{
	const struct runtime_request request = { .method = "GET", .path = "/v1/backup" };

	run->next = next;
	runtime_op_request(&run->op, &request, on_root);
}

static void finish_deleting(struct backup_run *run)
{
	run->state = (struct backup_state){ .deleted = true };
	backup_store_state(run);
	runtime_op_succeed(&run->op);
}

static void delete_objects(struct backup_run *run)
{
	objects_sweep(run, false, finish_deleting);
}

static void on_root_deleted(struct runtime_op *op, const struct runtime_response *r)
{
	struct backup_run *run = (struct backup_run *)op;

	if (r->ok)
		objects_list(run, delete_objects);
	else
		runtime_op_fail_response(op, r, run->action);
}

static void start_deleting(struct quipu *q)
{
	static const struct runtime_op_type type = { BACKUP_RUN_TYPE,
						     .size = sizeof(struct backup_run),
						     .release = backup_release_run };
	const struct runtime_request request = { .method = "DELETE",
						 .path = "/v1/backup",
						 .sign = true };
	struct runtime_op *op = backup_start_run(q, &type, "cannot delete the backup");

	if (op)
		runtime_op_request(op, &request, on_root_deleted);
}

/* A backup from the future counts as old. A new timer is urgent, because a device that restores
 * the former one would send its first messages with that. The interval still applies in part,
 * because any contact can change a timer. */
static bool is_due(struct quipu *q, const struct backup_state *state)
{
	uint64_t age_ms = clock_wall_ms(q->clock) - state->finished_ms;
	uint64_t interval_ms = min_u64(
		max_u64(INTERVAL_MIN_MS, state->chunks * INTERVAL_PER_CHUNK_MS), INTERVAL_MAX_MS);

	return age_ms >= INTERVAL_MAX_MS || state->error_code ||
	       (runtime_account_state(q)->checksums[CRDT_TIMER] != state->timers &&
		age_ms >= interval_ms / TIMER_SPEEDUP) ||
	       (counter_get(q, COUNTER_CHANGES) != state->changes && age_ms >= interval_ms);
}

static bool may_start(struct quipu *q)
{
	return !q->backup->run && q->files && runtime_wants_connection(q) &&
	       runtime_is_connected(q);
}

static void on_poll(struct quipu *q)
{
	struct backup *b = q->backup;
	struct backup_state state;

	if (!runtime_wants_connection(q))
		cancel_run(q);
	if (!may_start(q) || clock_us(q->clock) < b->check_us)
		return;
	load_state(q, &state);
	check_after(q, CHECK_INTERVAL_MS);
	if (state.state == QUIPU_BACKUP_DELETING)
		start_deleting(q);
	else if (state.state == QUIPU_BACKUP_RESTORING ||
		 (state.state == QUIPU_BACKUP_INCOMPLETE && b->requested))
		backup_start_restoring(q);
	else if (state.state == QUIPU_BACKUP_ON && (b->requested || is_due(q, &state)))
		backup_start_saving(q);
	else if (state.state != QUIPU_BACKUP_ON)
		b->check_us = UINT64_MAX;
	b->requested = false;
	prim_wipe(&state, sizeof state);
}

static void request_run(struct quipu *q)
{
	q->backup->requested = true;
	q->backup->check_us = 0;
	runtime_wake(q);
}

void backup_continue_with_next_run(struct backup_run *run)
{
	request_run(run->op.q);
	cancel_run(run->op.q);
}

bool backup_export(struct quipu *q, struct buf *out)
{
	struct backup_state state;
	bool settled;

	load_state(q, &state);
	settled = state.state == QUIPU_BACKUP_ON || state.state == QUIPU_BACKUP_OFF;
	buf_reserve(out, 2 * sizeof state);
	backup_state_put(out, &state);
	prim_wipe(&state, sizeof state);
	return settled;
}

/* The backup may have messages and files that this device lacks, and that its own first backup
 * would delete. It is therefore restored first, from whichever root the server has. */
void backup_import(struct quipu *q, struct bytes exported)
{
	struct backup_state state;

	if (backup_state_get(&state, exported.data, exported.len)) {
		state.finished_ms = 0;
		q->backup->restore_due = state.state == QUIPU_BACKUP_ON && state.sequence;
		if (q->backup->restore_due) {
			state.state = QUIPU_BACKUP_RESTORING;
			state.manifest = (struct backup_ref){ 0 };
		}
		store_state(q, &state);
		check_after(q, 0);
	}
	prim_wipe(&state, sizeof state);
}

/* ---- The API ----------------------------------------------------------------------------- */

void quipu_new_recovery_key(struct quipu *q, char text[QUIPU_RECOVERY_KEY_SIZE])
{
	uint8_t key[RECOVERY_KEY_LEN];

	rand_fill(q->rand, key, sizeof key);
	recovery_key_format(text, key);
	prim_wipe(key, sizeof key);
}

int quipu_set_backup(struct quipu *q, const char *key, struct quipu_error *error)
{
	struct backup_state state = { .state = key ? QUIPU_BACKUP_ON : QUIPU_BACKUP_DELETING };
	int rv = runtime_enter(q, RUNTIME_ACTIVE | RUNTIME_DEVICE, error);

	if (rv)
		return rv;
	rv = devices_require_primary(q, "change the backup", error);
	if (!rv && key && !recovery_key_parse(state.key, key)) {
		rv = runtime_fail(error, QUIPU_ERR_INVALID, "recovery-key",
				  "cannot start the backup: %s", quipu_explain("recovery-key"));
	} else if (!rv) {
		cancel_run(q);
		store_state(q, &state);
		request_run(q);
	}
	prim_wipe(&state, sizeof state);
	return runtime_leave(q, rv, error);
}

static struct quipu_backup *describe(struct quipu *q, const struct backup_state *state)
{
	struct quipu_backup *out = result_new(sizeof *out);
	struct quipu_error error;

	*out = (struct quipu_backup){ .state = state->state,
				      .running = q->backup->run != NULL,
				      .time_ms = state->time_ms,
				      .messages = state->messages,
				      .restored = state->restored,
				      .size = objects_size(q),
				      .quota = state->quota,
				      .omitted_files = state->omitted_files };
	if (state->state >= QUIPU_BACKUP_ON) {
		recovery_key_format(out->key, state->key);
		out->remote_files = objects_count_remote_files(q);
	}
	if (runtime_fail(&error, -state->error_code, state->error_name, "%s", state->error_message))
		out->error = result_copy(out, &error, sizeof error);
	return out;
}

int quipu_get_backup(struct quipu *q, struct quipu_backup **backup, struct quipu_error *error)
{
	int rv = runtime_enter(q, RUNTIME_ACCOUNT, error);
	struct quipu_backup *result;
	struct backup_state state;

	*backup = NULL;
	if (rv)
		return rv;
	load_state(q, &state);
	result = describe(q, &state);
	prim_wipe(&state, sizeof state);
	rv = runtime_leave(q, QUIPU_OK, error);
	if (rv)
		quipu_free(result);
	else
		*backup = result;
	return rv;
}

int quipu_register_restore(struct quipu *q, const char *key, struct quipu_found_backup *found,
			   struct quipu_error *error)
{
	const struct backup_choice *choice;
	struct backup_state state;
	int rv = runtime_enter(q, 0, error);

	if (rv)
		return rv;
	rv = registration_choose_backup(q, key, &choice, error);
	if (!rv && key) {
		load_state(q, &state);
		*found = (struct quipu_found_backup){
			.time_ms = choice->root.time_ms,
			.messages = choice->root.messages,
			.keeps_identity = choice->keeps_identity,
			.outdated = prim_equal(state.key, choice->key, sizeof state.key) &&
				    state.sequence > choice->root.sequence
		};
		prim_wipe(&state, sizeof state);
	}
	return runtime_leave(q, rv, error);
}

struct waiter {
	struct runtime_op op;
	uint64_t run; /* the number of the first run that counts */
};

static void poll_waiter(struct runtime_op *op)
{
	const struct backup *b = op->q->backup;
	struct backup_state state;

	if (b->ended >= ((struct waiter *)op)->run && b->outcome.code) {
		runtime_op_fail(op, b->outcome.code, b->outcome.name, "%s", b->outcome.message);
	} else if (b->ended >= ((struct waiter *)op)->run) {
		runtime_op_succeed(op);
	} else if (!b->run) {
		load_state(op->q, &state);
		if (state.state == QUIPU_BACKUP_OFF)
			runtime_op_succeed(op);
		else if (b->check_us || !b->requested)
			request_run(op->q);
		prim_wipe(&state, sizeof state);
	}
}

/* A backup that is under way may have missed the latest messages. */
int quipu_run_backup(struct quipu *q, struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct waiter),
						     .needs = RUNTIME_CONNECT,
						     .resume = poll_waiter,
						     .poll = poll_waiter };
	struct waiter *w = runtime_op_start(q, &type, user);
	const struct backup_run *run = q->backup->run;

	if (!w)
		return user->error.code;
	w->run = q->backup->started + (!run || run->state.state == QUIPU_BACKUP_ON);
	return QUIPU_OK;
}

/* ---- Hooks ------------------------------------------------------------------------------- */

static void on_open(struct quipu *q)
{
	q->backup = runtime_alloc(q, sizeof *q->backup);
	q->attachments->find_other_copy = objects_find_other_copy;
}

static void on_started(struct quipu *q)
{
	struct backup_state state;

	load_state(q, &state);
	q->backup->restore_due = state.state == QUIPU_BACKUP_RESTORING;
	check_after(q, q->backup->restore_due || !state.time_ms ? 0 : START_DELAY_MS);
	prim_wipe(&state, sizeof state);
}

static void on_new_device(struct quipu *q, const struct runtime_new_device *d)
{
	struct backup_state state = { 0 };

	if (d->backup) {
		state = (struct backup_state){ .state = QUIPU_BACKUP_RESTORING,
					       .sequence = d->backup->root.sequence,
					       .time_ms = d->backup->root.time_ms,
					       .messages = d->backup->root.messages,
					       .manifest = d->backup->root.manifest };
		memcpy(state.key, d->backup->key, sizeof state.key);
	}
	store_state(q, &state);
	db_exec(q->db, "DELETE FROM backup_objects", "");
	prim_wipe(&state, sizeof state);
}

/* After a restore, the server may have lost the latest root, objects that it refers to, or a
 * deletion. */
static void on_sessions(struct quipu *q, const struct sessions_event *ev)
{
	struct backup_state state;

	if (ev->type == SESSIONS_EV_RESIGNED) {
		cancel_run(q);
		on_new_device(q, &(struct runtime_new_device){ 0 });
	}
	if (ev->type != SESSIONS_EV_RESTORED)
		return;
	load_state(q, &state);
	if (state.deleted)
		state = (struct backup_state){ .state = QUIPU_BACKUP_DELETING };
	if (state.state == QUIPU_BACKUP_ON || state.state == QUIPU_BACKUP_DELETING) {
		state.finished_ms = 0;
		store_state(q, &state);
		check_after(q, START_DELAY_MS);
	}
	prim_wipe(&state, sizeof state);
}

static void on_delivery(struct quipu *q, const struct delivery_event *ev, const struct content *c)
{
	(void)c;
	if (ev->type == DELIVERY_EV_STATE && ev->state == DELIVERY_LIVE && q->backup->failures &&
	    q->backup->outcome.code == QUIPU_ERR_NETWORK)
		q->backup->check_us = 0;
}

static uint64_t deadline_us(struct quipu *q)
{
	return runtime_is_polling(q) && may_start(q) ? q->backup->check_us : UINT64_MAX;
}

bool backup_is_restoring(struct quipu *q)
{
	return q->files && q->backup->restore_due;
}

const struct runtime_module backup_module = {
	.open = on_open,
	.started = on_started,
	.stopping = cancel_run,
	.on_new_device = on_new_device,
	.on_delivery = on_delivery,
	.on_sessions = on_sessions,
	.poll = on_poll,
	.deadline_us = deadline_us,
	.busy = backup_is_restoring,
};
