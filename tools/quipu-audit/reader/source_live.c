/* Lets quipu-audit read a live cluster through the gateways' audit API.
 *
 * The calling thread sends its requests on one persistent connection, and retries them. Worker
 * threads download the announced pages, at most one per shard, on connections of their own. They
 * do not retry: the calling thread repeats a download that failed. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/backoff.h"
#include "base/clock.h"
#include "base/codec/big_endian.h"
#include "base/codec/hex.h"
#include "base/codec/json_writer.h"
#include "base/minmax.h"
#include "base/os/file.h"
#include "client/delivery/upgrade.h"
#include "tools/lib/http_client.h"
#include "tools/quipu-audit/reader/source.h"

#include <ctype.h>
#include <inttypes.h>
#include <jansson.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

#define WORKERS 2
#define CREDENTIAL_MAX 1024
#define PATH_MAX_LEN 1024
#define GROUP_MAX 255
#define FAULTS_MAX 64
#define STALL_S 10 /* A connection that is silent for this time has failed. */
#define REQUEST_MAX_S 300
#define RETRY_FIRST_MS 25
#define RETRY_MAX_MS 1000
#define RETRY_AFTER_MAX_S 60
#define OUTAGE_NOTICE_MS 3000
/* A new leader may briefly lack what the previous one served, so "not found" is retried too. */
#define NOT_FOUND_PATIENCE_MS 10000
#define RENEWAL_POLL_MS 50
#define RENEWAL_WAIT_MS \
	5000 /* Without a new checkpoint, a shard is complete up to an earlier time. */

struct request {
	const char *method, *body; /* NULL for GET */
	char path[PATH_MAX_LEN];
	bool anonymous;
	uint32_t shard; /* of a query */
};

struct prefetch {
	enum { PREFETCH_NONE, PREFETCH_QUEUED, PREFETCH_ACTIVE, PREFETCH_DONE } state;
	uint64_t ticket; /* The lowest is downloaded first. */
	struct audit_request request;
	struct buf response;
};

struct live {
	struct source source;
	struct source_live_config config;
	atomic_uint server; /* the index of the URL in use */
	struct buf credential;
	struct http_client main, worker[WORKERS];

	pthread_t threads[WORKERS];
	unsigned n_threads;
	atomic_bool closing;
	pthread_mutex_t lock; /* protects the fields below */
	pthread_cond_t changed;
	struct prefetch *prefetch; /* indexed by shard */
	uint32_t prefetch_end;	   /* the entries from this one on are unused */
	uint64_t tickets;
	struct source_fault faults[FAULTS_MAX];
	unsigned n_faults;
};

/* ---- Requests ---------------------------------------------------------------------------- */

static bool is_canceled(void *arg)
{
	struct live *l = arg;

	return source_interrupted() || l->closing;
}

static void open_client(struct http_client *c, struct live *l)
{
	http_client_open(c);
	c->ca = l->config.ca;
	c->stall_ms = (uint32_t)min_u64(STALL_S, l->config.patience_ms / 1000 + 1) * 1000;
	c->total_ms = REQUEST_MAX_S * 1000;
	c->is_canceled = is_canceled;
	c->arg = l;
}

static bool get_number(const json_t *object, const char *key, uint64_t *out)
{
	const json_t *v = json_object_get(object, key);

	*out = (uint64_t)json_integer_value(v);
	return json_is_integer(v) && *out <= TLOG_SIZE_MAX;
}

/* The first report of a replica's damage is the most precise one. Its node then stops the replica.
 * For the bucket, the latest report has the object at which the reader is stuck. */
static void add_fault(struct live *l, const struct source_fault *fault)
{
	struct source_fault *f = l->faults;

	AZ(pthread_mutex_lock(&l->lock));
	while (f < l->faults + l->n_faults && (f->shard != fault->shard || f->node != fault->node))
		f++;
	if (f < l->faults + l->n_faults ? f->in_bucket : l->n_faults < FAULTS_MAX) {
		l->n_faults += f == l->faults + l->n_faults;
		*f = *fault;
	}
	AZ(pthread_mutex_unlock(&l->lock));
}

static void note_problem(struct live *l, uint32_t shard, const json_t *problem)
{
	const char *type = json_string_value(json_object_get(problem, "type"));
	const char *cause = json_string_value(json_object_get(problem, "detail"));
	struct source_fault f = { .shard = shard };
	uint64_t node;

	if (!type || !cause || !get_number(problem, "node", &node) || node > UINT16_MAX)
		return;
	f.node = (uint16_t)node;
	f.in_bucket = !strcmp(type, "/problems/bucket");
	if (!get_number(problem, "offset", &f.records.first) ||
	    !get_number(problem, "offset_end", &f.records.end))
		f.records.end = 0;
	snprintf(f.cause, sizeof f.cause, "%s", cause);
	add_fault(l, &f);
}

bool source_take_fault(struct source *s, uint32_t shard, struct source_fault *out)
{
	struct live *l = (struct live *)s;
	unsigned i = 0;
	bool found;

	if (!s->live)
		return false;
	AZ(pthread_mutex_lock(&l->lock));
	while (i < l->n_faults && l->faults[i].shard != shard)
		i++;
	found = i < l->n_faults;
	if (found) {
		*out = l->faults[i];
		memmove(l->faults + i, l->faults + i + 1, (--l->n_faults - i) * sizeof *out);
	}
	AZ(pthread_mutex_unlock(&l->lock));
	return found;
}

static int send_once(struct http_client *c, const struct request *r, struct buf *out, struct err *e)
{
	struct live *l = c->arg;
	char *path = xasprintf("/v1/audit/%s", r->path);
	struct http_client_request request = {
		.server = l->config.servers[l->server],
		.method = r->method,
		.path = path,
		.user = r->anonymous ? NULL : (char *)l->credential.data,
		.json = r->body,
	};
	int rv = http_client_call(c, &request, out, e);

	if (c->status == 503)
		note_problem(l, r->shard, c->problem);
	free(path);
	return rv;
}

static int send_with_retries(struct live *l, const struct request *r, struct buf *out,
			     struct err *e)
{
	uint64_t begin = clock_ms(&clock_real), not_found_since = 0;
	bool noticed = false;
	unsigned attempt;

	for (attempt = 0;; attempt++) {
		int rv = send_once(&l->main, r, out, e);
		uint64_t now = clock_ms(&clock_real);
		uint64_t wait = backoff_delay(RETRY_FIRST_MS, RETRY_MAX_MS, attempt);
		bool outage = rv == ERR_UNAVAILABLE && l->main.status != 429;

		if (rv != ERR_UNAVAILABLE && rv != ERR_NOT_FOUND)
			return rv;
		if (source_sleep(0, e))
			return ERR_CLOSED;
		if (rv != ERR_NOT_FOUND || !not_found_since)
			not_found_since = rv == ERR_NOT_FOUND ? now : 0;
		if (now - begin >= l->source.patience_ms) {
			l->source.request_timed_out |= outage;
			return rv;
		}
		if (not_found_since && now - not_found_since >= NOT_FOUND_PATIENCE_MS)
			return rv;
		/* After an earlier timeout, each server gets one attempt, without a pause. */
		if (outage && l->source.request_timed_out) {
			if (attempt + 1 >= l->config.n_servers)
				return rv;
			wait = 0;
		}
		if (l->main.status == 429) {
			wait = max_u64(wait,
				       min_u64(l->main.retry_after_s, RETRY_AFTER_MAX_S) * 1000);
		} else {
			l->server = (l->server + 1) % l->config.n_servers;
			if (!noticed && now - begin >= OUTAGE_NOTICE_MS && l->config.on_outage) {
				l->config.on_outage(e->msg);
				noticed = true;
			}
		}
		if (source_sleep(wait, e))
			return ERR_CLOSED;
	}
}

static void query_to_request(struct request *r, uint32_t shard, const struct audit_request *q)
{
	struct buf b = BUF_INIT;

	buf_printf(&b, "%u/", shard);
	switch (q->op) {
	case AUDIT_Q_HEAD:
		buf_puts(&b, "head");
		break;
	case AUDIT_Q_SIGNERS:
		buf_printf(&b, "signers/%" PRIu64, q->from);
		break;
	case AUDIT_Q_RECORDS:
		buf_printf(&b, "records?from=%" PRIu64, q->from);
		break;
	case AUDIT_Q_PERMANENT:
		buf_printf(&b, "permanent?from=%" PRIu64, q->from);
		break;
	case AUDIT_Q_ACCOUNT:
		buf_printf(&b, "accounts/%016" PRIx64 "?permanent=%d&from=%" PRIu64, q->account,
			   q->permanent, q->from);
		break;
	case AUDIT_Q_HASHES:
		buf_printf(&b, "hashes?level=%u&from=%" PRIu64, q->level, q->from);
		break;
	case AUDIT_Q_INCLUSION:
		buf_printf(&b, "inclusion?offset=%" PRIu64, q->from);
		break;
	case AUDIT_Q_CONSISTENCY:
		buf_printf(&b, "consistency?from=%" PRIu64, q->from);
		break;
	case AUDIT_Q_FIND_TIME:
		buf_printf(&b, "offset?time=%" PRIu64, q->from);
		break;
	}
	if (q->size)
		buf_printf(&b, "&size=%" PRIu64, q->size);
	if (q->count)
		buf_printf(&b, "&count=%u", q->count);
	if (q->node && (q->op == AUDIT_Q_RECORDS || q->op == AUDIT_Q_HASHES))
		buf_printf(&b, "&node=%u", q->node);
	*r = (struct request){ .shard = shard };
	memcpy(r->path, b.data, b.len);
	buf_release(&b);
}

static int invalid_response(const struct live *l, const struct request *r, struct err *e)
{
	return err_set(e, ERR_UNAVAILABLE, "the response from %s/v1/audit/%s is malformed",
		       l->config.servers[l->server], r->path);
}

/* ---- Prefetching ------------------------------------------------------------------------- */

static struct prefetch *oldest_queued(struct live *l)
{
	struct prefetch *p, *oldest = NULL;

	for (p = l->prefetch; p < l->prefetch + l->prefetch_end; p++)
		if (p->state == PREFETCH_QUEUED && (!oldest || p->ticket < oldest->ticket))
			oldest = p;
	return oldest;
}

static void *run_worker(void *arg)
{
	struct http_client *c = arg;
	struct live *l = c->arg;
	struct request r;
	struct err e;

	AZ(pthread_mutex_lock(&l->lock));
	while (!l->closing) {
		struct prefetch *p = oldest_queued(l);
		int rv;

		if (!p) {
			AZ(pthread_cond_wait(&l->changed, &l->lock));
			continue;
		}
		p->state = PREFETCH_ACTIVE;
		query_to_request(&r, (uint32_t)(p - l->prefetch), &p->request);
		AZ(pthread_mutex_unlock(&l->lock));
		rv = send_once(c, &r, &p->response, &e);
		/* Pages for all shards may be waiting, so each has to keep to its limit. */
		if (rv || p->response.len > 2 * (size_t)p->request.max_bytes + NOTE_MAX)
			buf_release(&p->response);
		AZ(pthread_mutex_lock(&l->lock));
		p->state = p->response.len ? PREFETCH_DONE : PREFETCH_NONE;
		AZ(pthread_cond_broadcast(&l->changed));
	}
	AZ(pthread_mutex_unlock(&l->lock));
	return NULL;
}

static void live_prefetch(struct source *s, uint32_t shard, const struct audit_request *request)
{
	struct live *l = (struct live *)s;
	struct prefetch *p = &l->prefetch[shard];

	for (; l->n_threads < WORKERS; l->n_threads++) {
		struct http_client *c = &l->worker[l->n_threads];

		if (pthread_create(&l->threads[l->n_threads], NULL, run_worker, c))
			break;
	}
	AZ(pthread_mutex_lock(&l->lock));
	l->prefetch_end = s->shards;
	if (p->state != PREFETCH_ACTIVE) {
		p->state = PREFETCH_QUEUED;
		p->ticket = l->tickets++;
		p->request = *request;
		if (!request->max_bytes)
			p->request.max_bytes = AUDIT_PAGE_BYTES_MAX;
	}
	AZ(pthread_mutex_unlock(&l->lock));
	AZ(pthread_cond_broadcast(&l->changed));
}

/* Moves a downloaded page to `out`, if it is the requested one. */
static bool take_prefetched(struct live *l, uint32_t shard, const struct audit_request *q,
			    struct buf *out)
{
	struct prefetch *p = &l->prefetch[shard];
	bool found;

	AZ(pthread_mutex_lock(&l->lock));
	while (p->state == PREFETCH_ACTIVE)
		AZ(pthread_cond_wait(&l->changed, &l->lock));
	found = p->state == PREFETCH_DONE && p->request.from == q->from &&
		p->request.size == q->size && p->request.count == q->count &&
		p->request.node == q->node;
	if (found) {
		struct buf empty = *out;

		*out = p->response;
		p->response = empty;
	}
	p->state = PREFETCH_NONE;
	AZ(pthread_mutex_unlock(&l->lock));
	return found;
}

/* ---- Operations -------------------------------------------------------------------------- */

static int live_query(struct source *s, uint32_t shard, const struct audit_request *q,
		      struct buf *out, struct err *e)
{
	struct live *l = (struct live *)s;
	struct request r;
	uint64_t offset;
	json_t *o;
	int rv;

	if (q->op == AUDIT_Q_RECORDS && take_prefetched(l, shard, q, out))
		return 0;
	query_to_request(&r, shard, q);
	rv = send_with_retries(l, &r, out, e);
	/* A restore invalidates the credential, but the public notes can still show the restore. */
	if (l->main.status == 401 && (q->op == AUDIT_Q_HEAD || q->op == AUDIT_Q_SIGNERS)) {
		r.anonymous = true;
		rv = send_with_retries(l, &r, out, e);
	}
	if (rv || q->op != AUDIT_Q_FIND_TIME)
		return rv;
	o = json_loadb((const char *)out->data, out->len, 0, NULL);
	if (!get_number(o, "offset", &offset))
		rv = invalid_response(l, &r, e);
	json_decref(o);
	buf_clear(out);
	buf_u64(out, offset);
	return rv;
}

/* Records the identity of the cluster. Returns false if it contradicts an earlier response. */
static bool set_cluster(struct source *s, const uint8_t cluster[16], size_t shards)
{
	if (!shards || shards < s->shards || shards > MSGLOG_SHARDS_MAX ||
	    (s->shards && memcmp(cluster, s->cluster, sizeof s->cluster)))
		return false;
	memcpy(s->cluster, cluster, sizeof s->cluster);
	s->shards = (uint32_t)shards;
	return true;
}

static bool parse_status(struct source *s, const json_t *o, uint64_t *cut)
{
	const char *hex = json_string_value(json_object_get(o, "cluster"));
	const json_t *list = json_object_get(o, "shards"), *row;
	uint8_t cluster[16];
	uint64_t shard;
	size_t i;

	if (!hex || !hex_decode(cluster, sizeof cluster, hex) ||
	    !set_cluster(s, cluster, json_array_size(list)))
		return false;
	json_array_foreach(list, i, row) {
		struct source_bounds *b = &s->bounds[i];

		b->present = true;
		b->renewing = json_is_true(json_object_get(row, "renewing"));
		if (!get_number(row, "shard", &shard) || shard != i ||
		    !get_number(row, "start", &b->start) || !get_number(row, "end", &b->end) ||
		    !get_number(row, "lamport", &b->lamport))
			return false;
	}
	return !cut || get_number(o, "lamport", cut);
}

/* Without a credential, the signed notes are the only description of the cluster. */
static int refresh_from_checkpoints(struct live *l, struct buf *response, struct err *e)
{
	struct source *s = &l->source;
	struct msglog_checkpoint c;
	struct msglog_signers set;
	struct audit_head head;
	struct request r = { 0 };
	uint32_t i = 0;

	do {
		int rv;

		snprintf(r.path, sizeof r.path, "%u/head", i);
		rv = send_with_retries(l, &r, response, e);
		if (rv)
			return rv;
		if (audit_head_get(&head, response->data, response->len, e) ||
		    msglog_signers_parse(&set, head.signers.p, cursor_left(&head.signers), e) ||
		    msglog_checkpoint_parse(&c, head.checkpoint.p, cursor_left(&head.checkpoint),
					    e) ||
		    !set_cluster(s, c.id.cluster, i ? s->shards : msglog_signed_shards(&set)))
			return invalid_response(l, &r, e);
		s->bounds[i] = (struct source_bounds){ .present = true, .end = c.size };
	} while (++i < s->shards);
	return 0;
}

static int live_refresh(struct source *s, uint64_t *cut, struct err *e)
{
	static const struct request status = { .path = "status" };
	static const struct request cut_request = { .method = "POST", .body = "", .path = "cut" };
	const struct request *r = cut ? &cut_request : &status;
	struct live *l = (struct live *)s;
	struct buf response = BUF_INIT;
	json_t *o = NULL;
	int rv;

	if (!l->config.credential && !cut) {
		rv = refresh_from_checkpoints(l, &response, e);
	} else if (!(rv = send_with_retries(l, r, &response, e))) {
		o = json_loadb((const char *)response.data, response.len, 0, NULL);
		if (!parse_status(s, o, cut))
			rv = invalid_response(l, r, e);
	}
	if (!rv)
		s->bounds_ms = clock_ms(&clock_real);
	json_decref(o);
	buf_release(&response);
	return rv;
}

static bool is_renewing(const struct source *s)
{
	for (uint32_t i = 0; i < s->shards; i++)
		if (s->bounds[i].renewing)
			return true;
	return false;
}

static int live_read_signed_cut(struct source *s, struct buf *out, struct err *e)
{
	static const struct request request = { .method = "POST",
						.body = "",
						.path = "signed-cut" };
	int rv = send_with_retries((struct live *)s, &request, out, e);
	uint64_t deadline_ms = clock_ms(&clock_real) + min_u64(s->patience_ms, RENEWAL_WAIT_MS);

	for (unsigned attempt = 0; !rv; attempt++) {
		rv = live_refresh(s, NULL, e);
		if (rv || !is_renewing(s) || s->bounds_ms >= deadline_ms)
			break;
		rv = source_sleep(backoff_delay(RENEWAL_POLL_MS, RETRY_MAX_MS, attempt), e);
	}
	return rv;
}

static int live_commit(struct source *s, uint32_t shard, const char *group, uint64_t offset,
		       struct err *e)
{
	struct live *l = (struct live *)s;
	struct buf response = BUF_INIT, body = BUF_INIT;
	struct request r = { .method = "PUT" };
	struct json_writer w;
	int at, rv;

	if (strlen(group) > GROUP_MAX)
		return err_set(e, ERR_INVALID, "the consumer name is longer than %d bytes",
			       GROUP_MAX);
	at = snprintf(r.path, sizeof r.path, "%u/consumers/", shard);
	for (const uint8_t *p = (const uint8_t *)group; *p; p++)
		at += snprintf(r.path + at, sizeof r.path - at,
			       isalnum(*p) || strchr("-._~", *p) ? "%c" : "%%%02X", *p);
	w = json_writer_open(&body);
	json_put_u64(&w, "offset", offset);
	r.body = json_writer_close(&w);
	rv = send_with_retries(l, &r, &response, e);
	buf_release(&body);
	buf_release(&response);
	return rv;
}

int source_find_number(struct source *s, const char *number, uint64_t *account, struct err *e)
{
	json_t *request = json_pack("{s:s}", "number", number);
	char *body = json_dumps(request, 0);
	struct request r = { .method = "POST", .body = body, .path = "number" };
	struct buf response = BUF_INIT;
	uint8_t id[8] = { 0 };
	int rv = send_with_retries((struct live *)s, &r, &response, e);
	json_t *o = rv ? NULL : json_loadb((const char *)response.data, response.len, 0, NULL);
	const char *hex = json_string_value(json_object_get(o, "account"));

	if (!rv && (!o || (hex && !hex_decode(id, sizeof id, hex))))
		rv = invalid_response((struct live *)s, &r, e);
	*account = get_be64(id);
	json_decref(o);
	buf_release(&response);
	json_decref(request);
	free(body);
	return rv;
}

static void live_close(struct source *s)
{
	struct live *l = (struct live *)s;
	unsigned i;

	AZ(pthread_mutex_lock(&l->lock));
	l->closing = true;
	AZ(pthread_cond_broadcast(&l->changed));
	AZ(pthread_mutex_unlock(&l->lock));
	for (i = 0; i < l->n_threads; i++)
		AZ(pthread_join(l->threads[i], NULL));
	for (i = 0; i < WORKERS; i++)
		http_client_close(&l->worker[i]);
	http_client_close(&l->main);
	for (i = 0; i < l->prefetch_end; i++)
		buf_release(&l->prefetch[i].response);
	free(l->prefetch);
	buf_release(&l->credential);
}

/* ---- Opening ----------------------------------------------------------------------------- */

static int load_credential(struct buf *out, const char *path, struct err *e)
{
	if (file_read_all(path, CREDENTIAL_MAX, out, e)) {
		err_wrap(e, "cannot load the credential");
		return e->code = ERR_FORMAT;
	}
	while (out->len && (out->data[out->len - 1] == '\n' || out->data[out->len - 1] == '\r'))
		out->len--;
	buf_u8(out, 0);
	if (!strchr((const char *)out->data, ':') || strchr((const char *)out->data, '\n'))
		return err_set(e, ERR_FORMAT,
			       "cannot load the credential: %s must be the one line NAME:SECRET",
			       path);
	return 0;
}

int source_open_live(struct source **out, const struct source_live_config *config, struct err *e)
{
	static const struct source_ops ops = { .query = live_query,
					       .prefetch = live_prefetch,
					       .refresh = live_refresh,
					       .commit = live_commit,
					       .read_signed_cut = live_read_signed_cut,
					       .close = live_close };
	struct live *l = xmalloc(sizeof *l);
	unsigned i;
	int rv = 0;

	AN(config->n_servers);
	*l = (struct live){
		.source = { .ops = &ops,
			    .name = config->servers[0],
			    .live = true,
			    .patience_ms = config->patience_ms },
		.config = *config,
		.lock = PTHREAD_MUTEX_INITIALIZER,
		.changed = PTHREAD_COND_INITIALIZER,
	};
	/* These arrays must not move when the cluster adds shards. */
	l->source.bounds = xcalloc(MSGLOG_SHARDS_MAX, sizeof *l->source.bounds);
	l->prefetch = xcalloc(MSGLOG_SHARDS_MAX, sizeof *l->prefetch);
	open_client(&l->main, l);
	for (i = 0; i < WORKERS; i++)
		open_client(&l->worker[i], l);
	if (gateway_urls_check(config->servers, config->n_servers, e)) {
		err_wrap(e, "cannot use the server");
		rv = e->code = ERR_FORMAT;
	}
	if (!rv && config->credential)
		rv = load_credential(&l->credential, config->credential, e);
	if (!rv)
		rv = live_refresh(&l->source, NULL, e);
	if (rv) {
		source_close(&l->source);
		return rv;
	}
	*out = &l->source;
	return 0;
}
