/* The client of outside witnesses. It is a consumer (consensus/client/consumer.h) whose task runs
 * rounds, at most one per witness.interval:
 *
 *   1. Read the shard's latest checkpoint, and the witnessed one.
 *   2. For each witness that has not cosigned the former, read a consistency proof from the size
 *      that the witness knows, and submit both. A wrong guess of that size costs one 409 response.
 *   3. Store the checkpoint with the cosignatures, if there are enough.
 *
 * A second consumer does the same for the key transparency log. Clients need recent cosignatures of
 * that log, so its task also submits an unchanged checkpoint every hour. Any other task ends when a
 * round finds nothing to submit. Messages wait for the key log, so a round that has its quorum does
 * not wait long for the other witnesses. Their submissions continue during the following rounds.
 *
 * Each witness has its own queue and its own backoff, so one that is down delays a shard's
 * checkpoints by at most one timeout per backoff period. */
#include "services/witness/witness.h"
#include "base/alloc.h"
#include "base/backoff.h"
#include "base/codec/base64.h"
#include "base/minmax.h"
#include "base/os/fetch.h"
#include "base/server/conf.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/client/consumer.h"
#include "consensus/cluster/feature.h"
#include "consensus/node.h"
#include "services/audit/audit.h"
#include "services/client.h"
#include "services/events.h"
#include "services/keys/keys.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define SUBMISSIONS_MAX 8    /* in flight to one witness */
#define CONFLICTS_MAX 2	     /* 409 responses after which a submission waits for the next round */
#define BACKOFF_MAX_MS 60000 /* unless witness.interval is longer */
#define KEY_LOG_INTERVAL_MS 1000 /* new keys wait for their cosignatures */
#define KEY_LOG_REFRESH_MS 3600000
#define KEY_LOG_TIMEOUT_MS 3000
#define KEY_LOG_PATIENCE_MS 500 /* of a round, for witnesses that its quorum does not need */
#define SIGNATURE_LINE_MAX (NOTE_NAME_MAX + 128)
#define RESPONSE_TIMEOUT_MS 10000
#define RESPONSE_LINES_MAX 16

struct backoff {
	unsigned failures;
	uint64_t until_ms;
};

struct witness {
	const struct witness_server *server;
	struct list queue; /* of struct submission */
	unsigned in_flight;
	struct backoff backoff; /* while the witness is unreachable */
};

struct witness_client {
	struct consumer consumer;
	const struct conf *conf;
	struct fetch *fetch;
	struct witness_config config;
	struct witness witness[MSGLOG_WITNESSES_MAX];
	uint64_t interval_ms;
	bool is_key_log;
	struct sign_key log_key; /* only for the key log */
};

struct witness_clients {
	struct witness_client message_log, key_log;
};

/* The state of one shard at one witness. */
struct submission {
	enum { SUBMISSION_IDLE, SUBMISSION_QUEUED, SUBMISSION_PROVING, SUBMISSION_SENT } state;
	struct list link; /* in witness->queue */
	struct witness_task *task;
	struct witness *witness;
	uint64_t old_size; /* the size that the witness is believed to have */
	uint64_t size;	   /* of the submitted checkpoint, which a later round may have replaced */
	unsigned conflicts;
	struct backoff backoff; /* while the witness rejects this shard */
	struct buf cosignature; /* its signature line for task->checkpoint, or empty */
	struct buf body;
	struct service_call call;
	struct fetch_req request;
};

struct witness_task {
	struct consumer_task task;
	struct witness_client *client;
	enum { ROUND_WAITING, ROUND_READING, ROUND_SUBMITTING, ROUND_STORING } state;
	bool dirty; /* another round is needed */
	uint64_t next_round_ms;
	uint64_t patience_ms; /* when a quorum is enough to end a round of the key log */
	uint64_t refresh_ms;  /* when the key log's cosignatures must be renewed */
	struct buf checkpoint;
	struct note note; /* points into `checkpoint` */
	unsigned stored;  /* cosignatures of `checkpoint` that the shard has stored */
	unsigned storing; /* those that it is storing */
	struct service_call call;
	struct submission submission[];
};

static struct witness_task *to_witness_task(struct consumer_task *task)
{
	return container_of(task, struct witness_task, task);
}

/* ---- Settings ---------------------------------------------------------------------------- */

/* Returns the length of the next word of a list, after moving *text to its start. */
static size_t next_word(const char **text)
{
	*text += strspn(*text, ", \t");
	return strcspn(*text, ", \t");
}

static int parse_server(struct witness_server *server, const char **text, struct err *e)
{
	size_t n = next_word(text);

	if (note_key_parse(&server->key, *text, n, e))
		return ERR_FORMAT;
	if (server->key.type != NOTE_COSIGNATURE)
		return err_set(e, ERR_FORMAT, "the key of %s is not a cosignature key (type 4)",
			       server->key.name);
	*text += n;
	n = next_word(text);
	if (strncmp(*text, "https://", 8) != 0 && strncmp(*text, "http://", 7) != 0)
		return err_set(e, ERR_FORMAT, "the key of %s is not followed by an HTTP URL",
			       server->key.name);
	if (snprintf(server->url, sizeof server->url, "%.*s/add-checkpoint",
		     (int)(n - ((*text)[n - 1] == '/')), *text) >= (int)sizeof server->url)
		return err_set(e, ERR_FORMAT, "the URL of %s is too long", server->key.name);
	*text += n;
	return 0;
}

int witness_config_parse(struct witness_config *out, const struct conf *conf, struct err *e)
{
	const char *text = conf->witness.servers;
	struct err cause = { 0 };

	for (out->n = 0; next_word(&text); out->n++) {
		struct witness_server *server = &out->witness[out->n];

		if (out->n == MSGLOG_WITNESSES_MAX)
			return err_set(e, ERR_CONFIG,
				       "witness.servers lists more than %d witnesses",
				       MSGLOG_WITNESSES_MAX);
		if (parse_server(server, &text, &cause))
			return err_set(e, ERR_CONFIG, "cannot use witness.servers: %s", cause.msg);
		for (unsigned i = 0; i < out->n; i++)
			if (!memcmp(out->witness[i].key.public, server->key.public,
				    SIGN_PUBLIC_LEN))
				return err_set(e, ERR_CONFIG,
					       "witness.servers lists the key of %s twice",
					       server->key.name);
	}
	if (conf->witness.quorum > out->n)
		return err_set(e, ERR_CONFIG,
			       "witness.quorum is %" PRIu64 ", but witness.servers lists only %u",
			       conf->witness.quorum, out->n);
	return 0;
}

/* ---- One submission ---------------------------------------------------------------------- */

static void back_off(struct witness_client *client, struct backoff *backoff, uint64_t at_least_ms)
{
	uint64_t ms = backoff_delay(client->interval_ms, BACKOFF_MAX_MS, backoff->failures++);

	ms = max_u64(backoff_jitter_down(ms, client->consumer.rand),
		     min_u64(at_least_ms, BACKOFF_MAX_MS));
	backoff->until_ms = clock_ms(client->consumer.clock) + ms;
}

static bool is_backing_off(const struct witness_client *client, const struct backoff *backoff)
{
	return clock_ms(client->consumer.clock) < backoff->until_ms;
}

/* Ends a submission that is in flight. */
static void finish_submission(struct submission *s)
{
	s->state = SUBMISSION_IDLE;
	s->witness->in_flight--;
	buf_release(&s->body);
	consumer_wake(&s->task->client->consumer);
}

static void fail_rejected(struct submission *s, const char *reason)
{
	metric_add_label(M_WITNESS_SUBMISSIONS, "rejected", 1);
	log_event(LOG_ERROR, "witness_rejected",
		  "witness=%s origin=%s shard=%u size=%" PRIu64 " witness_size=%" PRIu64
		  " reason=\"%s\"",
		  s->witness->server->key.name, s->task->note.origin, s->task->task.shard, s->size,
		  s->old_size, reason);
	back_off(s->task->client, &s->backoff, 0);
	finish_submission(s);
}

/* The submissions that were in flight together count as one failure of the witness. */
static void fail_unreachable(struct submission *s, unsigned status, const char *reason)
{
	struct witness_client *client = s->task->client;
	struct witness *w = s->witness;

	metric_add_label(M_WITNESS_SUBMISSIONS, "failed", 1);
	if (!is_backing_off(client, &w->backoff)) {
		log_event(LOG_WARN, "witness_unreachable", "witness=%s status=%u reason=%s",
			  w->server->key.name, status, log_quote(reason ? reason : ""));
		back_off(client, &w->backoff, s->request.retry_after_s * 1000ull);
	}
	finish_submission(s);
}

/* Keeps the first of `lines` that is the witness's cosignature of the task's checkpoint. */
static bool take_cosignature(struct submission *s, struct cursor lines)
{
	struct note note = s->task->note;

	for (unsigned i = 0; i < RESPONSE_LINES_MAX + MSGLOG_SIGNERS_MAX + 1; i++) {
		const uint8_t *start = lines.p;

		note_get_line(&lines);
		if (lines.bad)
			break;
		note.signatures = cursor_of(start, (size_t)(lines.p - start));
		if (cursor_left(&note.signatures) <= SIGNATURE_LINE_MAX &&
		    !note_verify(&note, &s->witness->server->key, NULL)) {
			buf_clear(&s->cosignature);
			buf_put(&s->cosignature, start, cursor_left(&note.signatures));
			s->old_size = note.size;
			return true;
		}
	}
	return false;
}

static void prove_consistency(struct submission *s);

/* The body of a 409 response is the size of the witness's latest checkpoint. */
static void handle_conflict(struct submission *s, struct cursor body)
{
	uint64_t size = note_get_number(&body, TLOG_SIZE_MAX);

	if (body.bad) {
		fail_rejected(s, "409 without a tree size");
	} else if (size > s->task->note.size) {
		uint64_t guess = s->old_size;

		s->old_size = size; /* for the event */
		fail_rejected(s, "the witness has cosigned a larger tree");
		s->old_size = guess;
	} else if (size == s->old_size) {
		fail_rejected(s, "the witness has cosigned a different root");
	} else if (s->conflicts++ == CONFLICTS_MAX) {
		fail_rejected(s, "the size at the witness keeps changing");
	} else {
		metric_add_label(M_WITNESS_SUBMISSIONS, "conflict", 1);
		s->old_size = size;
		prove_consistency(s);
	}
}

static const char *rejection_reason(unsigned status)
{
	switch (status) {
	case 403:
		return "the witness does not accept the log key";
	case 404:
		return "the witness does not know the origin";
	case 422:
		return "the checkpoint is inconsistent with one that the witness has cosigned";
	default:
		return "the witness considers the request malformed";
	}
}

static void on_response(struct fetch_req *request, unsigned status, const struct buf *response,
			const char *reason)
{
	struct submission *s = request->arg;
	struct cursor body = status ? cursor_of(response->data, response->len) : cursor_of("", 0);

	if (status != 200 && (status < 400 || status == 408 || status == 429 || status >= 500)) {
		fail_unreachable(s, status, reason);
		return;
	}
	s->witness->backoff = (struct backoff){ 0 };
	if (status == 409) {
		handle_conflict(s, body);
	} else if (status != 200) {
		fail_rejected(s, rejection_reason(status));
	} else if (s->size != s->task->note.size) { /* too late to be stored */
		s->old_size = s->size;
		finish_submission(s);
	} else if (!take_cosignature(s, body)) {
		fail_rejected(s, "the response has no valid cosignature by the configured key");
	} else {
		metric_add_label(M_WITNESS_SUBMISSIONS, "cosigned", 1);
		s->backoff = (struct backoff){ 0 };
		finish_submission(s);
	}
}

static void send_checkpoint(struct submission *s, const uint8_t *proof, size_t n_hashes)
{
	struct witness_client *client = s->task->client;

	buf_clear(&s->body);
	buf_printf(&s->body, "old %" PRIu64 "\n", s->old_size);
	for (size_t i = 0; i < n_hashes; i++) {
		base64_put(&s->body, proof + i * SHA256_LEN, SHA256_LEN);
		buf_u8(&s->body, '\n');
	}
	buf_u8(&s->body, '\n');
	buf_put(&s->body, s->task->checkpoint.data, s->task->checkpoint.len);
	s->request = (struct fetch_req){
		.url = s->witness->server->url,
		.headers = { "Content-Type: text/plain; charset=utf-8" },
		.body = s->body.data,
		.body_len = s->body.len,
		.response_max = NOTE_MAX,
		.timeout_ms = client->is_key_log ? KEY_LOG_TIMEOUT_MS : RESPONSE_TIMEOUT_MS,
		.allow_private = true, /* the operator chose the URL */
		.done = on_response,
		.arg = s,
	};
	s->state = SUBMISSION_SENT;
	if (fetch_send(client->fetch, &s->request))
		finish_submission(s);
}

static void submit_with_proof(struct submission *s, int status, struct bytes proof)
{
	if (!status && s->size == s->task->note.size)
		send_checkpoint(s, proof.data, proof.len / SHA256_LEN);
	else if (status == ST_TRUNCATED)
		fail_rejected(s, "the hashes for a proof from the witness's size have expired");
	else
		finish_submission(s);
}

static void on_proof(void *s, const struct audit_prove_consistency_response *res)
{
	submit_with_proof(s, res->status, res->proof);
}

static void on_key_log_proof(void *s, const struct keys_log_prove_consistency_response *res)
{
	submit_with_proof(s, res->status, res->proof);
}

static void prove_consistency(struct submission *s)
{
	const struct witness_task *t = s->task;
	struct audit_prove_consistency_request req = { s->old_size, t->note.size };
	struct keys_log_prove_consistency_request key_req = { s->old_size, t->note.size };

	s->size = t->note.size;
	if (s->old_size == 0 || s->old_size == t->note.size) {
		send_checkpoint(s, NULL, 0);
		return;
	}
	s->state = SUBMISSION_PROVING;
	service_start(node_client(t->client->consumer.node), t->task.shard,
		      t->client->is_key_log ?
			      keys_log_prove_consistency(&key_req, on_key_log_proof) :
			      audit_prove_consistency(&req, on_proof),
		      s, &s->call);
}

/* Starts queued submissions, or drops them if their witness is backing off. */
static bool dispatch(struct consumer *consumer)
{
	struct witness_client *client = container_of(consumer, struct witness_client, consumer);
	bool progress = false;

	for (struct witness *w = client->witness; w < client->witness + client->config.n; w++) {
		while (!list_empty(&w->queue) && w->in_flight < SUBMISSIONS_MAX) {
			struct submission *s = container_of(list_pop(&w->queue), struct submission,
							    link);

			progress = true;
			s->state = SUBMISSION_IDLE;
			if (is_backing_off(client, &w->backoff))
				continue;
			w->in_flight++;
			s->conflicts = 0;
			prove_consistency(s);
		}
	}
	return progress;
}

/* ---- Rounds ------------------------------------------------------------------------------ */

static void end_round(struct witness_task *t)
{
	t->state = ROUND_WAITING;
	t->dirty |= t->stored < t->client->config.n;
	consumer_wake(&t->client->consumer);
}

/* Makes the shard's latest checkpoint the task's. Returns false if it is malformed. */
static bool adopt_checkpoint(struct witness_task *t, const struct audit_head *head)
{
	struct note witnessed;
	bool has_witnessed;

	if (t->checkpoint.len == cursor_left(&head->checkpoint) && t->checkpoint.len &&
	    memcmp(t->checkpoint.data, head->checkpoint.p, t->checkpoint.len) == 0)
		return true;
	buf_clear(&t->checkpoint);
	buf_put(&t->checkpoint, head->checkpoint.p, cursor_left(&head->checkpoint));
	if (note_parse(&t->note, t->checkpoint.data, t->checkpoint.len, NULL)) {
		buf_clear(&t->checkpoint);
		return false;
	}
	has_witnessed =
		!note_parse(&witnessed, head->witnessed.p, cursor_left(&head->witnessed), NULL) &&
		strcmp(witnessed.origin, t->note.origin) == 0 && witnessed.size <= t->note.size;
	t->stored = 0;
	for (unsigned i = 0; i < t->client->config.n; i++) {
		struct submission *s = &t->submission[i];

		buf_clear(&s->cosignature);
		if (s->state != SUBMISSION_IDLE)
			continue;
		if (s->old_size > t->note.size)
			s->old_size = 0;
		if (has_witnessed && !s->old_size)
			s->old_size = witnessed.size;
		if (has_witnessed && witnessed.size == t->note.size && !t->client->is_key_log)
			t->stored += take_cosignature(s, witnessed.signatures);
	}
	return true;
}

/* After a restore, a shard has the backup's checkpoint until its replicas sign the next one. A
 * witness that has cosigned later records of that epoch would reject it as a rollback. */
static bool predates_restore(const struct witness_task *t, const struct audit_head *head)
{
	struct msglog_checkpoint c;

	return !msglog_checkpoint_parse(&c, head->checkpoint.p, cursor_left(&head->checkpoint),
					NULL) &&
	       c.id.epoch < feature_epoch(t->client->consumer.node);
}

/* Uses `head` only if `status` is 0. */
static void submit_head(struct witness_task *t, int status, const struct audit_head *head)
{
	if (status || !adopt_checkpoint(t, head)) {
		/* Without a checkpoint there is nothing to do until the first one is stored. */
		if (status == ST_NOT_FOUND)
			t->next_round_ms = 0;
		else
			t->dirty = true;
		t->state = ROUND_WAITING;
		consumer_wake(&t->client->consumer);
		return;
	}
	t->state = ROUND_SUBMITTING;
	t->patience_ms = clock_ms(t->client->consumer.clock) + KEY_LOG_PATIENCE_MS;
	for (unsigned i = 0; i < t->client->config.n; i++) {
		struct submission *s = &t->submission[i];

		if (s->state != SUBMISSION_IDLE || s->cosignature.len ||
		    is_backing_off(t->client, &s->backoff))
			continue;
		s->state = SUBMISSION_QUEUED;
		list_append(&s->witness->queue, &s->link);
	}
	consumer_wake(&t->client->consumer);
}

static void on_head(void *t, const struct audit_read_head_response *res)
{
	struct audit_head head;

	if (!res->status && (audit_head_get(&head, res->head.data, res->head.len, NULL) ||
			     predates_restore(t, &head)))
		submit_head(t, ST_WRONG_STATE, NULL);
	else
		submit_head(t, res->status, &head);
}

static void on_key_log_tree(void *arg, const struct keys_log_get_tree_response *res)
{
	struct keylog_head tree = { .epoch = res->tree.epoch, .size = res->tree.size };
	struct witness_task *t = arg;
	struct buf checkpoint = BUF_INIT;

	conf_cluster_id(t->client->conf, tree.cluster);
	memcpy(tree.root, res->tree.root, sizeof tree.root);
	keylog_head_sign(&checkpoint, &tree, NOTE_ED25519, &t->client->log_key);
	submit_head(t, res->status,
		    &(struct audit_head){ .checkpoint = cursor_of(checkpoint.data, checkpoint.len),
					  .witnessed = cursor_of(res->tree.checkpoint.data,
								 res->tree.checkpoint.len) });
	buf_release(&checkpoint);
}

static void start_round(struct witness_task *t)
{
	struct consumer *consumer = &t->client->consumer;
	struct keys_log_get_tree_request current = { .witnessed = false };

	t->state = ROUND_READING;
	t->dirty = false;
	t->next_round_ms = clock_ms(consumer->clock) + t->client->interval_ms;
	service_start(node_client(consumer->node), t->task.shard,
		      t->client->is_key_log ? keys_log_get_tree(&current, on_key_log_tree) :
					      audit_read_head(NULL, on_head),
		      t, &t->call);
}

static unsigned count_cosignatures(const struct witness_task *t)
{
	unsigned count = 0;

	for (unsigned i = 0; i < t->client->config.n; i++)
		count += t->submission[i].cosignature.len != 0;
	return count;
}

static void finish_storing(struct witness_task *t, int status)
{
	if (!status) {
		t->stored = t->storing;
		metric_add(M_CHECKPOINTS_WITNESSED, 1);
	}
	end_round(t);
}

static void on_stored(void *t, const struct audit_store_witnessed_response *res)
{
	finish_storing(t, res->status);
}

static void on_key_log_stored(void *t, const struct keys_log_store_witnessed_response *res)
{
	finish_storing(t, res->status);
}

static void store_cosignatures(struct witness_task *t)
{
	struct buf note = BUF_INIT;
	struct audit_store_witnessed_request req;
	struct keys_log_store_witnessed_request key_req;
	unsigned count = count_cosignatures(t);

	if (count <= t->stored || count < t->client->conf->witness.quorum) {
		end_round(t);
		return;
	}
	buf_put(&note, t->checkpoint.data, t->checkpoint.len);
	for (unsigned i = 0; i < t->client->config.n; i++)
		buf_put(&note, t->submission[i].cosignature.data, t->submission[i].cosignature.len);
	req.checkpoint = key_req.checkpoint = buf_bytes(&note);
	t->state = ROUND_STORING;
	t->storing = count;
	service_start(node_client(t->client->consumer.node), t->task.shard,
		      t->client->is_key_log ?
			      keys_log_store_witnessed(&key_req, on_key_log_stored) :
			      audit_store_witnessed(&req, on_stored),
		      t, &t->call);
	buf_release(&note);
}

static bool awaits_submissions(struct witness_task *t)
{
	bool pending = false;

	for (unsigned i = 0; i < t->client->config.n; i++)
		pending |= t->submission[i].state != SUBMISSION_IDLE;
	return pending && (!t->client->is_key_log ||
			   count_cosignatures(t) < max_u64(t->client->conf->witness.quorum, 1) ||
			   consumer_must_wait(t->task.consumer, t->patience_ms));
}

static bool poll_task(struct consumer_task *task)
{
	struct witness_task *t = to_witness_task(task);

	if (t->state == ROUND_WAITING && t->client->is_key_log &&
	    !consumer_must_wait(task->consumer, t->refresh_ms)) {
		t->refresh_ms = clock_ms(task->consumer->clock) + KEY_LOG_REFRESH_MS;
		t->dirty = true;
		t->stored = 0;
		for (unsigned i = 0; i < t->client->config.n; i++)
			buf_clear(&t->submission[i].cosignature);
	}
	if (t->state == ROUND_WAITING) {
		if (consumer_must_wait(task->consumer, t->next_round_ms) || !t->dirty)
			return false;
		start_round(t);
		return true;
	}
	if (t->state != ROUND_SUBMITTING || awaits_submissions(t))
		return false;
	store_cosignatures(t);
	return true;
}

/* ---- The consumer ------------------------------------------------------------------------ */

static bool has_work(struct consumer *consumer, struct fsm *fsm, struct consumer_backlog *backlog)
{
	(void)backlog;
	return fsm->shard == KEYLOG_SHARD ||
	       !container_of(consumer, struct witness_client, consumer)->is_key_log;
}

static struct consumer_task *start_task(struct consumer *consumer, uint64_t committed)
{
	struct witness_client *client = container_of(consumer, struct witness_client, consumer);
	struct witness_task *t = xcalloc(1, sizeof *t + client->config.n * sizeof *t->submission);

	(void)committed;
	t->client = client;
	for (unsigned i = 0; i < client->config.n; i++) {
		t->submission[i].task = t;
		t->submission[i].witness = &client->witness[i];
	}
	return &t->task;
}

static int on_checkpoint_stored(struct consumer_task *task, uint32_t events, struct err *e)
{
	(void)events;
	(void)e;
	to_witness_task(task)->dirty = true;
	return 0;
}

/* The task outlives its last round by one interval, so that its successor may start at once. */
static bool is_idle(struct consumer_task *task)
{
	const struct witness_task *t = to_witness_task(task);

	return t->state == ROUND_WAITING && !t->dirty && !t->client->is_key_log &&
	       !consumer_must_wait(task->consumer, t->next_round_ms);
}

static void stop_task(struct consumer_task *task)
{
	struct witness_task *t = to_witness_task(task);
	struct node *node = t->client->consumer.node; /* a closing node has dropped its calls */

	if (node && (t->state == ROUND_READING || t->state == ROUND_STORING))
		service_cancel(node_client(node), &t->call);
	for (unsigned i = 0; i < t->client->config.n; i++) {
		struct submission *s = &t->submission[i];

		if (s->state == SUBMISSION_QUEUED)
			list_remove(&s->link);
		else if (s->state != SUBMISSION_IDLE)
			s->witness->in_flight--;
		if (s->state == SUBMISSION_SENT)
			fetch_cancel(&s->request);
		if (s->state == SUBMISSION_PROVING && node)
			service_cancel(node_client(node), &s->call);
		buf_release(&s->cosignature);
		buf_release(&s->body);
	}
	buf_release(&t->checkpoint);
	free(t);
}

#define WITNESS_OPS(consumer_name, event) \
	{ .name = consumer_name,          \
	  .events = event,                \
	  .has_work = has_work,           \
	  .start = start_task,            \
	  .load = on_checkpoint_stored,   \
	  .poll = poll_task,              \
	  .is_idle = is_idle,             \
	  .stop = stop_task,              \
	  .dispatch = dispatch }

static const struct consumer_ops message_log_ops = WITNESS_OPS("witness", EVENT_CHECKPOINT);
static const struct consumer_ops key_log_ops = WITNESS_OPS("key-log-witness", EVENT_KEYLOG_GREW);

static void start_client(struct witness_client *client, const struct consumer_ops *ops,
			 struct node *node)
{
	for (unsigned i = 0; i < client->config.n; i++) {
		client->witness[i].server = &client->config.witness[i];
		list_init(&client->witness[i].queue);
	}
	consumer_start(&client->consumer, ops, node);
}

int witness_clients_start(struct witness_clients **out, struct node *node, void *loop,
			  const struct conf *conf, const struct sign_key *log_key, struct err *e)
{
	struct witness_clients *c = xcalloc(1, sizeof *c);
	int rv = witness_config_parse(&c->message_log.config, conf, e);

	*out = NULL;
	if (!rv && c->message_log.config.n)
		rv = fetch_open(&c->message_log.fetch, loop, e);
	if (rv || !c->message_log.config.n) {
		free(c);
		return rv;
	}
	c->message_log.conf = conf;
	c->message_log.interval_ms = conf->witness.interval_ms;
	c->key_log = c->message_log;
	c->key_log.interval_ms = min_u64(conf->witness.interval_ms, KEY_LOG_INTERVAL_MS);
	c->key_log.is_key_log = true;
	c->key_log.log_key = *log_key;
	start_client(&c->message_log, &message_log_ops, node);
	start_client(&c->key_log, &key_log_ops, node);
	*out = c;
	return 0;
}

void witness_clients_stop(struct witness_clients *c)
{
	if (!c)
		return;
	consumer_stop(&c->message_log.consumer);
	consumer_stop(&c->key_log.consumer);
	fetch_close(c->message_log.fetch);
	sign_key_wipe(&c->key_log.log_key);
	free(c);
}
