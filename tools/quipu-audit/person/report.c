/* `quipu-audit report` and `quipu-audit check-report`: what one account did in a period, as text,
 * JSON or HTML. Both commands derive the report from an account bundle. Only `report` can add
 * what it knows about its source. */
#include "base/codec/hex.h"
#include "base/minmax.h"
#include "base/os/file.h"
#include "base/proto/phone_number.h"
#include "tools/lib/display.h"
#include "tools/lib/table.h"
#include "tools/quipu-audit/person/answer.h"
#include "tools/quipu-audit/person/collect.h"
#include "tools/quipu-audit/sentence.h"
#include "tools/quipu-audit/verify/html.h"

#include <inttypes.h>
#include <string.h>

static const struct column facts[] = {
	{ "Account", "account", "" },
	{ "Period", "period", "" },
	{ "State of the log at", "as_of", "" },
	{ "Cluster", "cluster", "" },
	{ "SHA-256 of the trust file", "trust_sha256", "" },
	{ "SHA-256 of the bundle", "bundle_sha256", "" },
	{ 0 },
};

static const struct column device_columns[] = {
	{ "Device", "device", "number" },
	{ "First listed", "listed", "time" },
	{ "Removed", "removed", "time" },
	{ "Messages sent", "sent", "number" },
	{ 0 },
};

static const struct column group_columns[] = {
	{ "Group", "group", "code" },
	{ "Last joined", "joined", "time" },
	{ "Left", "left", "time" },
	{ "Messages sent", "sent", "number" },
	{ "Messages received", "received", "number" },
	{ 0 },
};

static const struct column event_columns[] = {
	{ "Time (UTC)", "time", "time" },
	{ "Shard", "shard", "number" },
	{ "Offset", "offset", "number" },
	{ "Event", "text", "" },
	{ 0 },
};

/* A section is a table, or without columns a list of sentences. */
static const struct section {
	const char *title, *key;
	const struct column *columns;
	bool optional; /* It is omitted if it is empty. */
} sections[] = {
	{ "What is missing", "missing", NULL, true },
	{ "What is proven", "proven", NULL, false },
	{ "What is not proven", "not_proven", NULL, false },
	{ "Devices", "devices", device_columns, false },
	{ "Groups", "groups", group_columns, false },
	{ "Timeline", "timeline", event_columns, false },
	{ "Related events outside the period", "outside_period", event_columns, true },
	{ 0 },
};

static const char *get_text(const json_t *o, const char *key)
{
	return json_string_value(json_object_get(o, key)) ?: "-";
}

/* ---- Output ------------------------------------------------------------------------------ */

static void print_table(const struct column *columns, const json_t *rows)
{
	struct buf headings = BUF_INIT;
	struct table table;
	const json_t *row;
	size_t i;

	for (const struct column *c = columns; c->key; c++)
		buf_printf(&headings, "%s%s", c == columns ? "" : " ", c->key);
	buf_u8(&headings, 0);
	table_init(&table, (const char *)headings.data);
	json_array_foreach(rows, i, row)
		for (const struct column *c = columns; c->key; c++) {
			const json_t *value = json_object_get(row, c->key);

			if (json_is_integer(value))
				table_cell(&table, "%lld", json_integer_value(value));
			else
				table_cell(&table, "%s", get_text(row, c->key));
		}
	table_print(&table, stdout);
	buf_release(&headings);
}

static void print_text(const json_t *report)
{
	printf("%s. %s\n\n", get_text(report, "headline"), get_text(report, "summary"));
	for (const struct column *c = facts; c->key; c++)
		if (json_object_get(report, c->key))
			printf("%-27s%s\n", c->heading, get_text(report, c->key));
	for (const struct section *s = sections; s->key; s++) {
		const json_t *items = json_object_get(report, s->key), *item;
		size_t i;

		if (s->optional && !json_array_size(items))
			continue;
		printf("\n%s:\n", s->title);
		if (!json_array_size(items))
			puts("None in the records that were verified.");
		else if (s->columns)
			print_table(s->columns, items);
		else
			json_array_foreach(items, i, item)
				printf("- %s\n", json_string_value(item));
	}
}

static void put_html(struct buf *out, const json_t *report)
{
	html_begin(out, report, facts);
	for (const struct section *s = sections; s->key; s++) {
		const json_t *items = json_object_get(report, s->key), *item;
		size_t i;

		if (s->optional && !json_array_size(items))
			continue;
		if (s->columns) {
			html_put_table(out, s->title, s->columns, items);
			continue;
		}
		html_put_element(out, "h2", s->title);
		buf_puts(out, "<ul>\n");
		json_array_foreach(items, i, item)
			html_put_element(out, "li", json_string_value(item));
		buf_puts(out, "</ul>\n");
	}
	html_end(out);
}

/* Only the owner may read the file, because the records show who wrote to whom. */
static int save_file(const char *path, struct bytes bytes)
{
	struct err e;

	if (path && file_write_atomic(path, ".new", bytes.data, bytes.len, 0600, 0, &e))
		return tool_report(AUDIT_USAGE, "%s", e.msg);
	return AUDIT_OK;
}

static int print_report(const struct tool *t, const json_t *report)
{
	struct buf html = BUF_INIT;
	int status;

	if (t->verify.report)
		put_html(&html, report);
	status = save_file(t->verify.report, buf_bytes(&html));
	buf_release(&html);
	if (status)
		return status;
	if (t->json) {
		json_dump_callback(report, display_write_json, stdout, JSON_COMPACT);
		putchar('\n');
	} else {
		print_text(report);
	}
	if (fflush(stdout) || ferror(stdout))
		return tool_report(AUDIT_USAGE, "cannot write the report to standard output");
	return json_array_size(json_object_get(report, "missing")) ? AUDIT_INCOMPLETE : AUDIT_OK;
}

/* ---- The report -------------------------------------------------------------------------- */

static json_t *digest_json(const uint8_t digest[SHA256_LEN])
{
	char hex[2 * SHA256_LEN + 1];

	return json_string(hex_encode(hex, digest, SHA256_LEN));
}

static uint64_t bundle_complete_s(const struct account_bundle *b)
{
	uint64_t time_s = min_u64(b->cut.time_s, UINT64_MAX / 1000);

	for (uint32_t i = 0; i < b->n_shards; i++)
		time_s = min_u64(time_s, b->shards[i].complete_s);
	return time_s;
}

/* check-report has no source. */
static bool is_scanned(const struct tool *t)
{
	return t->source && (t->report.scan || !t->source->live);
}

static json_t *new_report(const struct tool *t, const struct account_bundle *b, struct bytes bytes)
{
	const struct account_question *q = &b->question;
	uint8_t digest[SHA256_LEN];
	char cluster[33];

	sha256(bytes.data, bytes.len, digest);
	return json_pack("{s:o,s:o?,s:o?,s:b,s:o,s:s,s:o,s:o*}", "account", answer_id(q->account),
			 "since", q->since_ms ? answer_time(q->since_ms) : NULL, "until",
			 q->until_ms ? answer_time(q->until_ms) : NULL, "all", q->all, "as_of",
			 answer_time(bundle_complete_s(b) * 1000), "cluster",
			 hex_encode(cluster, b->cluster, sizeof b->cluster), "trust_sha256",
			 digest_json(t->trust_sha256), "bundle_sha256",
			 t->report.save || !t->source ? digest_json(digest) : NULL);
}

/* Depends on the bundle alone, so that check-report repeats the verdict of report. */
static void add_verdict(json_t *report, const struct account_bundle *b)
{
	const char *verdict = "verified", *headline = "The listed records are verified";
	json_t *missing = json_object_get(report, "missing");
	char text[ERR_MSG_MAX];

	if (tool_period_exceeds(b->question.since_ms, b->question.until_ms, bundle_complete_s(b),
				text)) {
		json_array_insert_new(missing, 0, json_sprintf("T%s.", text + 1));
		verdict = "outdated";
		headline = "The source ends too early";
	} else if (json_array_size(missing)) {
		verdict = "deleted";
		headline = "Records of the period are missing";
	}
	json_object_update_new(report,
			       json_pack("{s:s,s:s}", "verdict", verdict, "headline", headline));
}

static void add_summary(json_t *report, const struct account_bundle *b)
{
	const char *since = json_string_value(json_object_get(report, "since"));
	const char *until = json_string_value(json_object_get(report, "until"));
	struct buf summary = BUF_INIT;

	buf_printf(&summary, "Messages of account %s in the period: %lld sent, %lld received.",
		   get_text(report, "account"), json_integer_value(json_object_get(report, "sent")),
		   json_integer_value(json_object_get(report, "received")));
	if (!until || b->question.until_ms > bundle_complete_s(b) * 1000)
		buf_printf(&summary,
			   " Records from %s on may be missing, because the source ends there.",
			   get_text(report, "as_of"));
	if (!json_array_size(json_object_get(report, "timeline")) &&
	    !json_array_size(json_object_get(report, "outside_period")) &&
	    !json_array_size(json_object_get(report, "devices")))
		buf_puts(&summary, " No record of the account was found; check its ID.");
	json_object_set_new(report, "period",
			    json_sprintf("From %s%s%s", since ?: "the start of the log",
					 until ? " to " : " on", until ?: ""));
	json_object_set_new(report, "summary", sentence_take_json(&summary));
}

/* Verifies a bundle, saves it if --save is given, and prints its report. */
static int report_bundle(struct tool *t, struct bytes bytes)
{
	struct account_bundle b;
	json_t *report = NULL;
	struct finding f;
	struct err e;
	int status;

	if (account_bundle_get(&b, bytes, &e)) {
		status = tool_report(AUDIT_FAILED, "%s", e.msg);
	} else if (account_bundle_verify(&b, &t->trust, &f) ||
		   answer_add_proof(report = new_report(t, &b, bytes), &b, &t->trust, is_scanned(t),
				    &f)) {
		status = tool_report_finding(&f);
	} else {
		answer_add_events(report, &b);
		add_verdict(report, &b);
		add_summary(report, &b);
		status = save_file(t->report.save, bytes) ?: print_report(t, report);
	}
	json_decref(report);
	account_bundle_release(&b);
	return status;
}

/* ---- Commands ---------------------------------------------------------------------------- */

static int find_account(struct tool *t, const struct phone_number *number, uint64_t *account)
{
	struct err e;

	if (source_find_number(t->source, number->e164, account, &e))
		return tool_report_source_error(&e);
	if (!*account)
		return tool_report(AUDIT_UNAVAILABLE,
				   "cannot find the account of %s: no account has this number now",
				   number->e164);
	return tool_report(AUDIT_OK, "the server states that %s now belongs to account %016" PRIx64,
			   number->e164, *account);
}

static int parse_subject(const struct tool *t, struct phone_number *number, uint64_t *account)
{
	struct filter filter = { 0 };
	const char *text = t->argv[0], *cause;
	struct err e;

	if (*text != '+') {
		if (filter_add_id(&filter, text, false, &e))
			return cli_usage_error("invalid account \"%s\": %s", text, e.msg);
		*account = filter.ids[0];
		return AUDIT_OK;
	}
	if ((cause = phone_number_parse(number, text)))
		return cli_usage_error("invalid phone number \"%s\": %s", text, cause);
	if (!t->live.n_servers)
		return cli_usage_error(
			"a phone number requires --server, because the log has none");
	return AUDIT_OK;
}

int cmd_report(struct tool *t)
{
	struct account_question q = { .since_ms = t->replay.filter.since_ms,
				      .until_ms = t->replay.filter.until_ms,
				      .all = t->report.all };
	struct buf bundle = BUF_INIT;
	struct phone_number number;
	struct finding f;
	int status;

	if (q.until_ms && q.until_ms <= q.since_ms)
		return cli_usage_error("--until must be later than --since");
	status = parse_subject(t, &number, &q.account) ?: tool_open(t);
	if (!status && !q.account)
		status = find_account(t, &number, &q.account);
	if (status)
		return status;
	if (collect_account(t, &q, is_scanned(t), &bundle, &f))
		status = tool_report_finding(&f);
	else
		status = report_bundle(t, buf_bytes(&bundle));
	buf_release(&bundle);
	return status;
}

int cmd_check_report(struct tool *t)
{
	struct buf bundle = BUF_INIT;
	int status = tool_load_trust(t);
	struct err e;

	if (!status && file_read_all(t->argv[0], ACCOUNT_BUNDLE_BYTES_MAX, &bundle, &e))
		status = tool_report(AUDIT_USAGE, "%s", e.msg);
	if (!status && !account_bundle_has_magic(buf_bytes(&bundle)))
		status = tool_report(AUDIT_USAGE,
				     "%s was not written by `quipu-audit report --save`",
				     t->argv[0]);
	if (!status)
		status = report_bundle(t, buf_bytes(&bundle));
	buf_release(&bundle);
	return status;
}
