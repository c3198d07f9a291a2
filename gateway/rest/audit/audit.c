/* The routes with which auditors read and verify the message log (docs/reference/audit-api.md).
 * The paths below /v1/audit/SHARD/ include the layout of c2sp.org/tlog-tiles.
 *
 * Hashes and signatures reveal only the size of a log, so their routes are public. Records reveal
 * who wrote to whom, and need an auditor credential. audit_admission.c runs before each handler. */
#include "base/alloc.h"
#include "base/server/conf.h"
#include "gateway/rest/audit_admission.h"
#include "gateway/rest/routes.h"
#include "gateway/routing/audit_survey.h"
#include "log/segment/frame.h"
#include "services/audit/consumer_offsets.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define NUMBER_MAX ((1ull << 53) - 1)
#define TYPE_BINARY "application/octet-stream"
#define HASH_LEVEL_MAX 52
#define TILE_LEVEL_MAX (HASH_LEVEL_MAX / AUDIT_TILE_HEIGHT)
#define TILE_INDEX_GROUPS_MAX 5
/* A restore replaces the end of a log, so tiles are not immutable and cannot be cached for long. */
#define TILE_MAX_AGE_S 60
#define SURVEY_BYTES_PER_SHARD 1024 /* charged to the auditor */

struct shard_reader {
	uint32_t shard;
	struct audit_request request;
	uint64_t covered; /* the response requires a signed checkpoint of at least this size */
	bool is_tile;
};

/* ---- Paths and parameters ---------------------------------------------------------------- */

static void reply_not_found(struct http_req *r, const char *detail)
{
	http_problem(r, 404, "not-found", "Not found", detail);
}

/* Reads the shard from /v1/audit/SHARD/. Sets *rest, unless it is NULL, to the rest of the path. */
static bool parse_shard(struct http_req *r, struct cursor *rest)
{
	struct shard_reader *reader = HTTP_STATE(r, shard_reader);
	struct cursor in = cursor_of(r->url, strlen(r->url));
	uint32_t shards = shard_client_shard_count(r->env->router->shards);

	note_skip(&in, "/v1/audit/");
	reader->shard = (uint32_t)note_get_number(&in, shards - 1);
	if (in.bad || !note_skip(&in, "/")) {
		reply_not_found(r, "the path does not name an existing shard");
		return false;
	}
	if (rest)
		*rest = in;
	return true;
}

/* Reads a query parameter from `min` to `max`. An absent one counts as 0. */
static bool parse_param(struct http_req *r, const char *name, uint64_t min, uint64_t max,
			uint64_t *value)
{
	bool invalid = false;
	char detail[96];

	*value = 0;
	http_query_u64(r, name, max, value, &invalid);
	if (!invalid && *value >= min)
		return true;
	snprintf(detail, sizeof detail, "%s must be a number from %" PRIu64 " to %" PRIu64, name,
		 min, max);
	rest_bad_request(r, detail);
	return false;
}

static uint64_t get_three_digits(struct cursor *in)
{
	uint64_t value = 0;

	for (unsigned i = 0; i < 3; i++) {
		uint8_t c = cursor_u8(in);

		in->bad |= c < '0' || c > '9';
		value = value * 10 + c % 16;
	}
	return value;
}

/* Parses the N[.p/W] of a tile's path, in which index 1234067 is written x001/x234/067. Sets the
 * range of hashes in reader->request, and reader->covered. */
static bool parse_tile(struct http_req *r, struct cursor in, unsigned tile_level)
{
	struct shard_reader *reader = HTTP_STATE(r, shard_reader);
	uint64_t index = 0, width = AUDIT_TILE_WIDTH, end;
	unsigned level = tile_level * AUDIT_TILE_HEIGHT;

	for (unsigned groups = 1; groups < TILE_INDEX_GROUPS_MAX && note_skip(&in, "x"); groups++) {
		index = index * 1000 + get_three_digits(&in);
		in.bad |= !index || !note_skip(&in, "/");
	}
	index = index * 1000 + get_three_digits(&in);
	if (note_skip(&in, ".p/"))
		width = note_get_number(&in, AUDIT_TILE_WIDTH - 1);
	end = index * AUDIT_TILE_WIDTH + width;
	if (!cursor_done(&in) || !width || end > NUMBER_MAX >> level) {
		reply_not_found(r, "the path does not name a tile");
		return false;
	}
	reader->request.level = (uint8_t)level;
	reader->request.from = end - width;
	reader->request.count = (uint32_t)width;
	reader->covered = end << level;
	return true;
}

/* ---- Queries of one shard ---------------------------------------------------------------- */

static void query_shard(struct http_req *r, enum audit_query_op op, router_cb *cb)
{
	struct shard_reader *reader = HTTP_STATE(r, shard_reader);

	reader->request.op = op;
	rest_audit_query(r, reader->shard, &reader->request, cb);
}

/* Ends and charges the call. Fails unless the shard has returned the object, and a signed
 * checkpoint covers as much as the route requires. */
static bool query_succeeded(struct http_req *r, int err, const struct result *res)
{
	const struct shard_reader *reader = HTTP_STATE(r, shard_reader);

	rest_audit_charge(r, err ? 0 : res->records_len);
	if (!rest_end_call(r, err))
		return false;
	if (reader->covered > res->n) {
		reply_not_found(r, "no signed checkpoint covers the requested range yet");
	} else if (res->status == ST_TRUNCATED && rest_auditor_name(r)) {
		json_put_u64(http_begin_json(r), "start", res->inbox_oldest);
		http_problem_extended(r, ST_TRUNCATED);
	} else if (res->status) {
		http_problem_status(r, res->status);
	}
	return !r->status;
}

/* Responds with the data of the result. */
static void on_data(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	const struct shard_reader *reader = HTTP_STATE(r, shard_reader);

	if (!query_succeeded(r, err, res))
		return;
	if (reader->is_tile)
		http_set_header(r, "Cache-Control", "public, max-age=%d", TILE_MAX_AGE_S);
	buf_put(&r->reply, res->records, res->records_len);
	http_reply(r, 200, reader->request.op == AUDIT_Q_SIGNERS ? REST_TYPE_TEXT : TYPE_BINARY);
}

static void on_checkpoint(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	struct audit_head head;

	if (!query_succeeded(r, err, res))
		return;
	if (audit_head_get(&head, res->records, res->records_len, NULL)) {
		http_problem_call(r, ERR_FORMAT);
		return;
	}
	buf_put(&r->reply, head.checkpoint.p, cursor_left(&head.checkpoint));
	http_reply(r, 200, REST_TYPE_TEXT);
}

static void get_checkpoint(struct http_req *r)
{
	if (parse_shard(r, NULL))
		query_shard(r, AUDIT_Q_HEAD, on_checkpoint);
}

static void get_head(struct http_req *r)
{
	if (parse_shard(r, NULL))
		query_shard(r, AUDIT_Q_HEAD, on_data);
}

static void get_signers(struct http_req *r)
{
	struct shard_reader *reader = HTTP_STATE(r, shard_reader);
	struct cursor version = cursor_of(r->param, strlen(r->param));

	if (!parse_shard(r, NULL))
		return;
	reader->request.from = note_get_number(&version, NUMBER_MAX);
	if (cursor_done(&version) && reader->request.from)
		query_shard(r, AUDIT_Q_SIGNERS, on_data);
	else
		reply_not_found(r, "the version of a signer set is a positive number");
}

static void get_tile(struct http_req *r)
{
	struct shard_reader *reader = HTTP_STATE(r, shard_reader);
	struct cursor path;
	unsigned level;

	if (!parse_shard(r, &path))
		return;
	note_skip(&path, "tile/");
	level = (unsigned)note_get_number(&path, TILE_LEVEL_MAX);
	path.bad |= !note_skip(&path, "/");
	reader->is_tile = true;
	if (parse_tile(r, path, path.bad ? 0 : level))
		query_shard(r, AUDIT_Q_HASHES, on_data);
}

static void get_consistency(struct http_req *r)
{
	struct shard_reader *reader = HTTP_STATE(r, shard_reader);
	struct audit_request *q = &reader->request;

	if (!parse_shard(r, NULL) || !parse_param(r, "size", 1, NUMBER_MAX, &q->size) ||
	    !parse_param(r, "from", 0, q->size, &q->from))
		return;
	reader->covered = q->size;
	/* The proof for the empty tree has no hashes, which is also the data of AUDIT_Q_BOUNDS. */
	query_shard(r, q->from ? AUDIT_Q_CONSISTENCY : AUDIT_Q_BOUNDS, on_data);
}

static void get_inclusion(struct http_req *r)
{
	struct shard_reader *reader = HTTP_STATE(r, shard_reader);
	struct audit_request *q = &reader->request;

	if (!parse_shard(r, NULL) || !parse_param(r, "size", 1, NUMBER_MAX, &q->size) ||
	    !parse_param(r, "offset", 0, q->size - 1, &q->from))
		return;
	reader->covered = q->size;
	query_shard(r, AUDIT_Q_INCLUSION, on_data);
}

static void get_records(struct http_req *r)
{
	struct audit_request *q = &HTTP_STATE(r, shard_reader)->request;
	uint64_t count;

	if (!parse_shard(r, NULL) || !parse_param(r, "from", 0, NUMBER_MAX, &q->from) ||
	    !parse_param(r, "size", 0, NUMBER_MAX, &q->size) ||
	    !parse_param(r, "count", 0, UINT32_MAX, &count))
		return;
	q->count = (uint32_t)count;
	query_shard(r, AUDIT_Q_RECORDS, on_data);
}

static void get_hashes(struct http_req *r)
{
	struct audit_request *q = &HTTP_STATE(r, shard_reader)->request;
	uint64_t level, count;

	if (!parse_shard(r, NULL) || !parse_param(r, "level", 0, HASH_LEVEL_MAX, &level) ||
	    !parse_param(r, "from", 0, NUMBER_MAX >> level, &q->from) ||
	    !parse_param(r, "count", 1, AUDIT_TILE_WIDTH, &count))
		return;
	q->level = (uint8_t)level;
	q->count = (uint32_t)count;
	query_shard(r, AUDIT_Q_HASHES, on_data);
}

static void on_offset(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (!query_succeeded(r, err, res))
		return;
	json_put_u64(http_begin_json(r), "offset", res->next);
	http_reply_json(r, 200);
}

static void get_offset(struct http_req *r)
{
	struct shard_reader *reader = HTTP_STATE(r, shard_reader);

	if (parse_shard(r, NULL) && parse_param(r, "time", 0, NUMBER_MAX, &reader->request.from))
		query_shard(r, AUDIT_Q_FIND_TIME, on_offset);
}

/* ---- Entry bundles ----------------------------------------------------------------------- */

static void load_entries(struct http_req *r);

/* Appends the entries of a page, each after its length as a big-endian u16. */
static bool put_entries(struct buf *out, struct audit_page *page)
{
	struct record record;
	int rv;

	while ((rv = audit_page_next(page, &record)) == 1) {
		size_t start = out->len + 2, len;

		buf_u16(out, 0);
		record_put_entry(out, &record);
		len = out->len - start;
		out->data[start - 2] = (uint8_t)(len >> 8);
		out->data[start - 1] = (uint8_t)len;
	}
	return rv == 0;
}

/* A bundle of large records takes several pages. */
static void on_entries(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	struct audit_request *q = &HTTP_STATE(r, shard_reader)->request;
	struct audit_page page;

	if (!query_succeeded(r, err, res))
		return;
	if (audit_page_get(&page, res->records, res->records_len, NULL) || !page.count ||
	    page.count > q->count || !put_entries(&r->reply, &page)) {
		http_problem_call(r, ERR_FORMAT);
		return;
	}
	q->from += page.count;
	q->count -= page.count;
	if (q->count)
		rest_audit_pace(r, load_entries);
	else
		http_reply(r, 200, TYPE_BINARY);
}

static void load_entries(struct http_req *r)
{
	query_shard(r, AUDIT_Q_RECORDS, on_entries);
}

static void get_entries(struct http_req *r)
{
	struct cursor path;

	if (!parse_shard(r, &path))
		return;
	note_skip(&path, "tile/entries/");
	if (parse_tile(r, path, 0))
		load_entries(r);
}

/* ---- Consumer offsets -------------------------------------------------------------------- */

static void on_offset_committed(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (rest_call_succeeded(r, err, res))
		http_reply(r, 204, NULL);
}

static bool parse_offset(struct http_req *r, uint64_t *offset)
{
	json_t *body = rest_parse_body(r);
	const json_t *value = json_object_get(body, "offset");

	*offset = (uint64_t)json_integer_value(value);
	if (body && (!json_is_integer(value) || *offset > NUMBER_MAX))
		rest_bad_request(r, "offset must be a non-negative integer");
	json_decref(body);
	return !r->status;
}

static void put_consumer(struct http_req *r)
{
	const struct shard_reader *reader = HTTP_STATE(r, shard_reader);
	const char *group = strrchr(r->url, '/') + 1; /* may be longer than r->param */
	struct consumer_cmd commit = { .op = CONSUMER_COMMIT };
	struct router_call *c;
	struct cmd cmd;

	if (!parse_offset(r, &commit.offset) || !parse_shard(r, NULL))
		return;
	if (!consumer_id_set(&commit.id, rest_auditor_name(r), group, strlen(group))) {
		rest_bad_request(r, "the group name must be 1 to 200 printable ASCII characters");
		return;
	}
	rest_audit_charge(r, 0);
	c = rest_begin_call(r, 0, on_offset_committed);
	if (!c)
		return;
	c->shard = reader->shard;
	consumer_cmd_encode(&cmd, http_buffer(r), &commit);
	c->cmd = cmd;
	rest_submit(r);
}

/* ---- Surveys of all shards --------------------------------------------------------------- */

static void reply_with_bounds(struct audit_survey *s)
{
	struct http_req *r = s->arg;
	struct json_writer *w = http_begin_json(r);
	uint8_t cluster[16];

	conf_cluster_id(r->env->conf, cluster);
	json_put_hex(w, "cluster", cluster, sizeof cluster);
	json_put_u64(w, "epoch", shard_client_epoch(s->router->shards));
	if (s->kind == AUDIT_SURVEY_CUT)
		json_put_u64(w, "lamport", s->lamport);
	json_begin_array(w, "shards");
	for (uint32_t i = 0; i < s->n_shards; i++) {
		json_begin_object(w, NULL);
		json_put_u64(w, "shard", i);
		json_put_u64(w, "start", s->shards[i].start);
		json_put_u64(w, "end", s->shards[i].end);
		json_put_u64(w, "signed", s->shards[i].signed_size);
		json_put_u64(w, "lamport", s->shards[i].lamport);
		json_end(w);
	}
	http_reply_json(r, 200);
}

static void reply_with_trust(struct audit_survey *s)
{
	struct http_req *r = s->arg;
	struct err e = { 0 };

	if (!audit_survey_check_heads(s, &e)) {
		audit_survey_put_trust(&r->reply, s, r->env->conf,
				       r->env->log_key ? r->env->log_key->public : NULL);
		http_reply(r, 200, REST_TYPE_TEXT);
		return;
	}
	r->retry_s = 1;
	http_problem(r, 503, "not-signed", "No signed checkpoint exists yet", e.msg);
}

static void on_survey_done(struct audit_survey *s)
{
	struct http_req *r = s->arg;

	if (s->error)
		http_problem_call(r, s->error);
	else if (s->kind == AUDIT_SURVEY_TRUST)
		reply_with_trust(s);
	else
		reply_with_bounds(s);
	audit_survey_release(s);
}

static void release_survey(struct http_req *r)
{
	audit_survey_release(HTTP_STATE(r, audit_survey));
}

static void start_survey(struct http_req *r, enum audit_survey_kind kind)
{
	struct audit_survey *s = HTTP_STATE(r, audit_survey);
	size_t shards = shard_client_shard_count(r->env->router->shards);

	/* A cut can write to every shard, so each costs as much as the commit of an offset. */
	rest_audit_charge(r, shards * (kind == AUDIT_SURVEY_CUT ? AUDITOR_READ_COST_MIN :
								  SURVEY_BYTES_PER_SHARD));
	*s = (struct audit_survey){
		.router = r->env->router, .kind = kind, .done = on_survey_done, .arg = r
	};
	http_add_cleanup(r, release_survey);
	audit_survey_start(s);
}

static void get_status(struct http_req *r)
{
	start_survey(r, AUDIT_SURVEY_BOUNDS);
}

static void post_cut(struct http_req *r)
{
	start_survey(r, AUDIT_SURVEY_CUT);
}

static void get_trust(struct http_req *r)
{
	if (rest_audit_limit_survey(r))
		start_survey(r, AUDIT_SURVEY_TRUST);
}

static const struct http_route routes[] = {
	{ "GET", "/v1/audit/{}/records", get_records, HTTP_AUTH_AUDITOR, HTTP_BODY_NONE },
	{ "GET", "/v1/audit/{}/hashes", get_hashes, HTTP_AUTH_AUDITOR, HTTP_BODY_NONE },
	{ "GET", "/v1/audit/{}/offset", get_offset, HTTP_AUTH_AUDITOR, HTTP_BODY_NONE },
	{ "GET", "/v1/audit/{}/tile/entries/{*}", get_entries, HTTP_AUTH_AUDITOR, HTTP_BODY_NONE },
	{ "PUT", "/v1/audit/{}/consumers/{}", put_consumer, HTTP_AUTH_AUDITOR, HTTP_BODY_SMALL },
	{ "GET", "/v1/audit/status", get_status, HTTP_AUTH_AUDITOR, HTTP_BODY_NONE },
	{ "POST", "/v1/audit/cut", post_cut, HTTP_AUTH_AUDITOR, HTTP_BODY_NONE },
	{ "GET", "/v1/audit/{}/checkpoint", get_checkpoint, HTTP_AUTH_AUDITOR_OPTIONAL,
	  HTTP_BODY_NONE },
	{ "GET", "/v1/audit/{}/tile/{}/{*}", get_tile, HTTP_AUTH_AUDITOR_OPTIONAL, HTTP_BODY_NONE },
	{ "GET", "/v1/audit/{}/head", get_head, HTTP_AUTH_AUDITOR_OPTIONAL, HTTP_BODY_NONE },
	{ "GET", "/v1/audit/{}/signers/{}", get_signers, HTTP_AUTH_AUDITOR_OPTIONAL,
	  HTTP_BODY_NONE },
	{ "GET", "/v1/audit/{}/consistency", get_consistency, HTTP_AUTH_AUDITOR_OPTIONAL,
	  HTTP_BODY_NONE },
	{ "GET", "/v1/audit/{}/inclusion", get_inclusion, HTTP_AUTH_AUDITOR_OPTIONAL,
	  HTTP_BODY_NONE },
	{ "GET", "/v1/audit/trust", get_trust, HTTP_AUTH_AUDITOR_OPTIONAL, HTTP_BODY_NONE },
	{ 0 },
};

static void free_open_requests(void *map)
{
	map_release(map);
	free(map);
}

void rest_add_audit(struct http *h)
{
	http_add_routes(h, routes, xcalloc(1, sizeof(struct map)), free_open_requests);
}
