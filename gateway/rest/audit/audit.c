/* The routes with which auditors read and verify the message log (docs/reference/audit-api.md).
 * The paths below /v1/audit/SHARD/ include the layout of c2sp.org/tlog-tiles.
 *
 * Hashes and signatures reveal only the size of a log, so their routes are public. Records reveal
 * who wrote to whom, and need an auditor credential. audit_admission.c runs before each handler. */
#include "base/alloc.h"
#include "base/cluster/node_set.h"
#include "base/server/conf.h"
#include "gateway/rest/audit_admission.h"
#include "gateway/rest/routes.h"
#include "gateway/routing/audit_survey.h"
#include "log/segment/frame.h"
#include "services/audit/consumer_offsets.h"
#include "services/auth/auth.h"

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
/* Searching a byte costs far less than sending it. */
#define SEARCH_BYTES_PER_CHARGED_BYTE 32

struct audit_context {
	struct map open_requests; /* first, because audit_admission.c takes the context as a map */
	const struct registration *registration;
};

struct shard_reader {
	uint32_t shard;
	struct audit_read_hashes_request tile; /* the range of a tile or of its entries */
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
 * range of hashes in reader->tile, and reader->covered. */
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
	reader->tile.level = (uint8_t)level;
	reader->tile.from = end - width;
	reader->tile.count = (uint32_t)width;
	reader->covered = end << level;
	return true;
}

/* ---- Queries of one shard ---------------------------------------------------------------- */

static void on_queried(struct router_call *c, int err, const struct fsm_result *res)
{
	struct http_req *r = c->arg;
	struct unreadable_result failure;
	char title[64];
	struct json_writer *w;

	if (err || res->status != ST_UNREADABLE) {
		rest_complete(c, err, res);
		return;
	}
	if (!rest_end_call(r,
			   unreadable_result_get(&failure, res->data, res->len) ? 0 : ERR_FORMAT))
		return;
	rest_audit_charge(r, 0);
	snprintf(title, sizeof title, "The log cannot be read on node %u", failure.node);
	w = http_begin_json(r);
	json_put_u64(w, "node", failure.node);
	if (failure.end) {
		json_put_u64(w, "offset", failure.first);
		json_put_u64(w, "offset_end", failure.end);
	}
	r->retry_s = 1;
	http_reply_problem(r, (struct wire_problem){ failure.in_bucket ? "bucket" : "damaged",
						     title, failure.cause, .status = 503 });
}

/* Queries the replica on `node`, or with 0 the leader. The router would hide a damaged replica
 * behind its retries, but an auditor has to learn of it. */
static void query_node(struct http_req *r, uint16_t node, struct op_call op)
{
	struct router_call *c = rest_begin_call(r, 0, on_queried);

	if (!c)
		return;
	c->shard = HTTP_STATE(r, shard_reader)->shard;
	c->call.raw.replica = node;
	c->call.raw.wants_cause = rest_auditor_name(r);
	if (router_start(r->env->router, c, op))
		rest_end_call(r, ERR_UNAVAILABLE);
}

static void query_leader(struct http_req *r, struct op_call op)
{
	query_node(r, 0, op);
}

/* Queries the replica on the node that the parameter `node` names, or else the leader. */
static void query_replica(struct http_req *r, struct op_call op)
{
	uint64_t node;

	if (parse_param(r, "node", 0, NODE_ID_LIMIT - 1, &node))
		query_node(r, (uint16_t)node, op);
}

/* Charges the read. Fails unless the shard has returned the object, and a signed
 * checkpoint covers as much as the route requires. */
static bool query_succeeded(struct http_req *r, int status, const struct audit_bounds *log,
			    size_t bytes)
{
	const struct shard_reader *reader = HTTP_STATE(r, shard_reader);

	rest_audit_charge(r, bytes);
	if (reader->covered > log->signed_size) {
		reply_not_found(r, "no signed checkpoint covers the requested range yet");
	} else if (status == ST_TRUNCATED && rest_auditor_name(r)) {
		json_put_u64(http_begin_json(r), "start", log->start);
		http_problem_extended(r, ST_TRUNCATED);
	} else if (status) {
		http_problem_status(r, status);
	}
	return !r->status;
}

/* Responds with the data of a query, unless it has failed. */
static void reply_with(struct http_req *r, int status, const struct audit_bounds *log,
		       struct bytes data, const char *type)
{
	if (!query_succeeded(r, status, log, data.len))
		return;
	if (HTTP_STATE(r, shard_reader)->is_tile)
		http_set_header(r, "Cache-Control", "public, max-age=%d", TILE_MAX_AGE_S);
	buf_put(&r->reply, data.data, data.len);
	http_reply(r, 200, type);
}

static void on_head(void *r, const struct audit_read_head_response *res)
{
	reply_with(r, res->status, &res->log, res->head, TYPE_BINARY);
}

static void on_signers(void *r, const struct audit_read_signers_response *res)
{
	reply_with(r, res->status, &res->log, res->note, REST_TYPE_TEXT);
}

static void on_hashes(void *r, const struct audit_read_hashes_response *res)
{
	reply_with(r, res->status, &res->log, res->hashes, TYPE_BINARY);
}

static void on_consistency(void *r, const struct audit_prove_consistency_response *res)
{
	reply_with(r, res->status, &res->log, res->proof, TYPE_BINARY);
}

static void on_inclusion(void *r, const struct audit_prove_inclusion_response *res)
{
	reply_with(r, res->status, &res->log, res->proof, TYPE_BINARY);
}

static void on_records(void *r, const struct audit_read_records_response *res)
{
	reply_with(r, res->status, &res->log, res->page, TYPE_BINARY);
}

static void on_checkpoint(void *arg, const struct audit_read_head_response *res)
{
	struct http_req *r = arg;
	struct audit_head head;

	if (!query_succeeded(r, res->status, &res->log, res->head.len))
		return;
	if (audit_head_get(&head, res->head.data, res->head.len, NULL)) {
		http_problem_call(r, ERR_FORMAT);
		return;
	}
	buf_put(&r->reply, head.checkpoint.p, cursor_left(&head.checkpoint));
	http_reply(r, 200, REST_TYPE_TEXT);
}

static void get_checkpoint(struct http_req *r)
{
	if (parse_shard(r, NULL))
		query_leader(r, audit_read_head(NULL, on_checkpoint));
}

static void get_head(struct http_req *r)
{
	if (parse_shard(r, NULL))
		query_leader(r, audit_read_head(NULL, on_head));
}

static void get_signers(struct http_req *r)
{
	struct audit_read_signers_request req;
	struct cursor version = cursor_of(r->param, strlen(r->param));

	if (!parse_shard(r, NULL))
		return;
	req.version = note_get_number(&version, NUMBER_MAX);
	if (cursor_done(&version) && req.version)
		query_leader(r, audit_read_signers(&req, on_signers));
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
		query_leader(r, audit_read_hashes(&reader->tile, on_hashes));
}

static void get_consistency(struct http_req *r)
{
	struct shard_reader *reader = HTTP_STATE(r, shard_reader);
	struct audit_prove_consistency_request req = { 0 };

	if (!parse_shard(r, NULL) || !parse_param(r, "size", 1, NUMBER_MAX, &req.size) ||
	    !parse_param(r, "from", 0, req.size, &req.old_size))
		return;
	reader->covered = req.size;
	query_leader(r, audit_prove_consistency(&req, on_consistency));
}

static void get_inclusion(struct http_req *r)
{
	struct shard_reader *reader = HTTP_STATE(r, shard_reader);
	struct audit_prove_inclusion_request req = { 0 };

	if (!parse_shard(r, NULL) || !parse_param(r, "size", 1, NUMBER_MAX, &req.size) ||
	    !parse_param(r, "offset", 0, req.size - 1, &req.offset))
		return;
	reader->covered = req.size;
	query_leader(r, audit_prove_inclusion(&req, on_inclusion));
}

static void get_records(struct http_req *r)
{
	struct audit_read_records_request req = { 0 };
	uint64_t count;

	if (!parse_shard(r, NULL) || !parse_param(r, "from", 0, NUMBER_MAX, &req.from) ||
	    !parse_param(r, "size", 0, NUMBER_MAX, &req.size) ||
	    !parse_param(r, "count", 0, UINT32_MAX, &count))
		return;
	req.count = (uint32_t)count;
	query_replica(r, audit_read_records(&req, on_records));
}

static void on_permanent(void *r, const struct audit_read_permanent_response *res)
{
	reply_with(r, res->status, &res->log, res->pages, TYPE_BINARY);
}

static void get_permanent(struct http_req *r)
{
	struct audit_read_permanent_request req = { 0 };

	if (parse_shard(r, NULL) && parse_param(r, "from", 0, NUMBER_MAX, &req.from) &&
	    parse_param(r, "size", 1, NUMBER_MAX, &req.size))
		query_leader(r, audit_read_permanent(&req, on_permanent));
}

/* The response starts with the shard's first readable offset, and the next offset to search. */
static void on_search(void *arg, const struct audit_search_account_response *res)
{
	struct http_req *r = arg;

	if (!query_succeeded(r, res->status, &res->log,
			     res->pages.len + res->cost / SEARCH_BYTES_PER_CHARGED_BYTE))
		return;
	buf_u64(&r->reply, res->log.start);
	buf_u64(&r->reply, res->next);
	buf_put(&r->reply, res->pages.data, res->pages.len);
	http_reply(r, 200, TYPE_BINARY);
}

static void get_account_records(struct http_req *r)
{
	struct audit_search_account_request req = { 0 };
	uint64_t permanent;

	if (!parse_shard(r, NULL) || !rest_parse_account(r, &req.account) ||
	    !parse_param(r, "from", 0, NUMBER_MAX, &req.from) ||
	    !parse_param(r, "size", 1, NUMBER_MAX, &req.size) ||
	    !parse_param(r, "permanent", 0, 1, &permanent))
		return;
	req.permanent = permanent;
	query_leader(r, audit_search_account(&req, on_search));
}

static void get_hashes(struct http_req *r)
{
	struct audit_read_hashes_request req = { 0 };
	uint64_t level, count;

	if (!parse_shard(r, NULL) || !parse_param(r, "level", 0, HASH_LEVEL_MAX, &level) ||
	    !parse_param(r, "from", 0, NUMBER_MAX >> level, &req.from) ||
	    !parse_param(r, "count", 1, AUDIT_TILE_WIDTH, &count))
		return;
	req.level = (uint8_t)level;
	req.count = (uint32_t)count;
	query_replica(r, audit_read_hashes(&req, on_hashes));
}

static void on_offset(void *arg, const struct audit_find_time_response *res)
{
	struct http_req *r = arg;

	if (!query_succeeded(r, res->status, &res->log, 0))
		return;
	json_put_u64(http_begin_json(r), "offset", res->offset);
	http_reply_json(r, 200);
}

static void get_offset(struct http_req *r)
{
	struct audit_find_time_request req = { 0 };

	if (parse_shard(r, NULL) && parse_param(r, "time", 0, NUMBER_MAX, &req.time_ms))
		query_leader(r, audit_find_time(&req, on_offset));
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
static void on_entries(void *arg, const struct audit_read_records_response *res)
{
	struct http_req *r = arg;
	struct audit_read_hashes_request *q = &HTTP_STATE(r, shard_reader)->tile;
	struct audit_page page;

	if (!query_succeeded(r, res->status, &res->log, res->page.len))
		return;
	if (audit_page_get(&page, res->page.data, res->page.len, NULL) || !page.count ||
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
	const struct audit_read_hashes_request *tile = &HTTP_STATE(r, shard_reader)->tile;
	struct audit_read_records_request req = { .from = tile->from, .count = tile->count };

	query_leader(r, audit_read_records(&req, on_entries));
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
	const char *group = strrchr(r->url, '/') + 1; /* may be longer than r->param */
	struct consumer_commit_offset_request commit = { 0 };

	if (!parse_offset(r, &commit.offset) || !parse_shard(r, NULL))
		return;
	if (!consumer_id_set(&commit.id, rest_auditor_name(r), group, strlen(group))) {
		rest_bad_request(r, "the group name must be 1 to 200 printable ASCII characters");
		return;
	}
	rest_audit_charge(r, 0);
	rest_call_shard(r, HTTP_STATE(r, shard_reader)->shard,
			consumer_commit_offset(&commit, NULL));
}

/* ---- Phone numbers ----------------------------------------------------------------------- */

static void on_number_found(void *arg, const struct auth_find_number_response *res)
{
	struct http_req *r = arg;
	struct json_writer *w;

	if (res->status != ST_NOT_FOUND && rest_failed(r, res->status))
		return;
	w = http_begin_json(r);
	if (!res->status)
		json_put_id(w, "account", res->account);
	http_reply_json(r, 200);
}

/* The number is in the body, because proxies log URLs. */
static void post_number(struct http_req *r)
{
	const struct registration *reg = ((struct audit_context *)r->context)->registration;
	struct auth_find_number_request req;
	struct phone_number number;
	const char *text, *cause;
	json_t *body;

	if (!rest_require_registration(r, reg))
		return;
	rest_audit_charge(r, 0);
	body = rest_parse_body(r);
	text = body ? rest_get_string(r, body, "number", PHONE_INPUT_MAX, true) : NULL;
	if (text && (cause = phone_number_parse(&number, text))) {
		rest_bad_request(r, cause);
	} else if (text) {
		verification_number_tag(reg->key, number.digits, req.tag);
		rest_call(r, auth_find_number(&req, on_number_found));
	}
	json_decref(body);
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
		json_put_bool(w, "renewing", s->shards[i].renewing);
		json_end(w);
	}
	http_reply_json(r, 200);
}

static void reply_with_trust(struct audit_survey *s)
{
	struct http_req *r = s->arg;
	struct err e = { 0 };

	if (!audit_survey_check_heads(s, &e)) {
		audit_survey_put_trust(&r->reply, s, r->env->conf, r->env->log_key->public);
		http_reply(r, 200, REST_TYPE_TEXT);
		return;
	}
	r->retry_s = 1;
	http_problem(r, 503, "not-signed", "No signed checkpoint exists yet", e.msg);
}

static void reply_with_cut(struct audit_survey *s)
{
	struct http_req *r = s->arg;

	audit_survey_put_cut(&r->reply, s, r->env->conf, r->env->log_key);
	http_reply(r, 200, REST_TYPE_TEXT);
}

static void on_survey_done(struct audit_survey *s)
{
	struct http_req *r = s->arg;

	if (s->error)
		http_problem_call(r, s->error);
	else if (s->kind == AUDIT_SURVEY_TRUST)
		reply_with_trust(s);
	else if (s->kind == AUDIT_SURVEY_SIGNED_CUT)
		reply_with_cut(s);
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
	bool writes = kind == AUDIT_SURVEY_CUT || kind == AUDIT_SURVEY_SIGNED_CUT;

	/* A cut can write to every shard, so each costs as much as the commit of an offset. */
	rest_audit_charge(r, shards * (writes ? AUDITOR_READ_COST_MIN : SURVEY_BYTES_PER_SHARD));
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

static void post_signed_cut(struct http_req *r)
{
	start_survey(r, AUDIT_SURVEY_SIGNED_CUT);
}

static void get_trust(struct http_req *r)
{
	if (rest_audit_limit_survey(r))
		start_survey(r, AUDIT_SURVEY_TRUST);
}

static const struct http_route routes[] = {
	{ "GET", "/v1/audit/{}/records", get_records, HTTP_AUTH_AUDITOR, HTTP_BODY_NONE },
	{ "GET", "/v1/audit/{}/permanent", get_permanent, HTTP_AUTH_AUDITOR, HTTP_BODY_NONE },
	{ "GET", "/v1/audit/{}/accounts/{}", get_account_records, HTTP_AUTH_AUDITOR,
	  HTTP_BODY_NONE },
	{ "POST", "/v1/audit/number", post_number, HTTP_AUTH_AUDITOR, HTTP_BODY_SMALL },
	{ "GET", "/v1/audit/{}/hashes", get_hashes, HTTP_AUTH_AUDITOR, HTTP_BODY_NONE },
	{ "GET", "/v1/audit/{}/offset", get_offset, HTTP_AUTH_AUDITOR, HTTP_BODY_NONE },
	{ "GET", "/v1/audit/{}/tile/entries/{*}", get_entries, HTTP_AUTH_AUDITOR, HTTP_BODY_NONE },
	{ "PUT", "/v1/audit/{}/consumers/{}", put_consumer, HTTP_AUTH_AUDITOR, HTTP_BODY_SMALL },
	{ "GET", "/v1/audit/status", get_status, HTTP_AUTH_AUDITOR, HTTP_BODY_NONE },
	{ "POST", "/v1/audit/cut", post_cut, HTTP_AUTH_AUDITOR, HTTP_BODY_NONE },
	{ "POST", "/v1/audit/signed-cut", post_signed_cut, HTTP_AUTH_AUDITOR, HTTP_BODY_NONE },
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

static void free_context(void *arg)
{
	struct audit_context *context = arg;

	map_release(&context->open_requests);
	free(context);
}

void rest_add_audit(struct http *h, const struct registration *registration)
{
	struct audit_context *context = xcalloc(1, sizeof *context);

	context->registration = registration;
	http_add_routes(h, routes, context, free_context);
}
