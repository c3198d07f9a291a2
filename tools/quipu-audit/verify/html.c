/* Renders the result of `quipu-audit verify` as one HTML page, which loads nothing and runs no
 * script. All text from the result passes through put_text(). */
#include "tools/quipu-audit/verify/html.h"
#include "base/alloc.h"
#include "tools/lib/display.h"
#include "tools/quipu-audit/verify/result.h"

#include <libgen.h>
#include <stdlib.h>
#include <string.h>

static const char head[] =
	"<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n"
	"<meta http-equiv=\"Content-Security-Policy\" "
	"content=\"default-src 'none'; style-src 'unsafe-inline'\">\n"
	"<meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n"
	"<title>Quipu audit report</title>\n<style>\n"
	"body { font: 15px/1.5 system-ui, sans-serif; color: #1b1f24; background: #fff;\n"
	"  max-width: 68rem; margin: 2rem auto; padding: 0 1rem }\n"
	"h1 { font-size: 1.5rem } h2 { font-size: 1.15rem; margin: 2rem 0 .5rem }\n"
	".verdict { border: 1px solid; border-left-width: .5rem; padding: .75rem 1rem }\n"
	".verdict strong { display: block; font-size: 1.25rem }\n"
	".verified { color: #0b5a2a; background: #eefaf1 }\n"
	".deleted, .outdated, .overdue, .incomplete, .restored "
	"{ color: #6b4300; background: #fff7e3 }\n"
	".failed { color: #93141b; background: #fff0f0 }\n"
	"dl { display: grid; grid-template-columns: max-content 1fr; gap: .15rem 1.5rem }\n"
	"dt { color: #515a64 } dd { margin: 0 }\n"
	".scroll { overflow-x: auto }\n"
	"table { border-collapse: collapse; width: 100%; font-size: .875rem }\n"
	"th, td { text-align: left; vertical-align: top; padding: .35rem .6rem;\n"
	"  border-bottom: 1px solid #cfd6dd; font-variant-numeric: tabular-nums }\n"
	"thead th { vertical-align: bottom; border-bottom: 2px solid #1b1f24 }\n"
	".number { text-align: right } .time { white-space: nowrap }\n"
	".code { font-family: ui-monospace, monospace; font-size: .8rem }\n"
	"dd, li, .verdict, .code { overflow-wrap: anywhere }\n"
	"@media print { body { margin: 0; font-size: 10pt } .scroll { overflow: visible }\n"
	"  table { font-size: 8pt } th, td { padding: 2pt 4pt } tr { break-inside: avoid }\n"
	"  h2 { break-after: avoid } }\n"
	"</style>\n</head>\n<body>\n<main>\n<h1>Quipu audit report</h1>\n";

static const char *const always_unproved[] = {
	"That every message was logged. A sender can check that with a proof of its own message.",
	"That senders and times are true. The server records them, and only recipients can "
	"authenticate the encrypted content.",
	"That a logged deletion complied with your retention policy, or that no copy remains.",
	"That no records follow the time up to which the log is complete.",
};

static void put_text(struct buf *out, const char *text)
{
	struct buf printable = BUF_INIT;
	size_t i;

	plain_printable(&printable, text, strlen(text), false);
	for (i = 0; i < printable.len; i++) {
		if (strchr("<>&\"'", printable.data[i]))
			buf_printf(out, "&#%u;", printable.data[i]);
		else
			buf_u8(out, printable.data[i]);
	}
	buf_release(&printable);
}

static void put_field(struct buf *out, const json_t *o, const char *key)
{
	const json_t *v = json_object_get(o, key);

	if (json_is_integer(v))
		buf_printf(out, "%lld", json_integer_value(v));
	else
		put_text(out, json_is_string(v) ? json_string_value(v) : "–");
}

void html_put_table(struct buf *out, const char *title, const struct column *columns,
		    const json_t *rows)
{
	const struct column *c;
	const json_t *row;
	size_t i;

	buf_printf(out, "<h2>%s</h2>\n", title);
	if (!json_array_size(rows)) {
		buf_puts(out, "<p>None in the records that were verified.</p>\n");
		return;
	}
	buf_printf(out,
		   "<div class=\"scroll\" role=\"region\" aria-label=\"%s\" tabindex=\"0\">\n"
		   "<table>\n<thead><tr>",
		   title);
	for (c = columns; c->key; c++)
		buf_printf(out, "<th scope=\"col\" class=\"%s\">%s</th>",
			   strcmp(c->style, "number") ? "" : c->style, c->heading);
	buf_puts(out, "</tr></thead>\n<tbody>\n");
	json_array_foreach(rows, i, row) {
		const char *verdict = json_string_value(json_object_get(row, "verdict"));

		buf_puts(out, "<tr class=\"");
		put_text(out, verdict && strcmp(verdict, "verified") ? verdict : "");
		buf_puts(out, "\">");
		for (c = columns; c->key; c++) {
			buf_printf(out, "<td class=\"%s\">", c->style);
			put_field(out, row, c->key);
			buf_puts(out, "</td>");
		}
		buf_puts(out, "</tr>\n");
	}
	buf_puts(out, "</tbody>\n</table>\n</div>\n");
}

void html_put_element(struct buf *out, const char *tag, const char *text)
{
	buf_printf(out, "<%s>", tag);
	put_text(out, text);
	buf_printf(out, "</%s>\n", tag);
}

/* The page goes to other people, so it omits the directories of a local path. */
static void put_source(struct buf *out, const char *source)
{
	char *path = xstrdup(source);

	put_text(out, strstr(path, "://") ? path : basename(path));
	free(path);
}

void html_begin(struct buf *out, const json_t *result, const struct column *facts)
{
	const struct column *c;

	buf_puts(out, head);
	buf_puts(out, "<p class=\"verdict ");
	put_field(out, result, "verdict");
	buf_puts(out, "\"><strong>");
	put_field(out, result, "headline");
	buf_puts(out, "</strong> ");
	put_field(out, result, "summary");
	buf_puts(out, "</p>\n<dl>\n");
	for (c = facts; c->key; c++) {
		if (!json_object_get(result, c->key))
			continue;
		buf_printf(out, "<dt>%s</dt><dd>", c->heading);
		if (!strcmp(c->style, "path"))
			put_source(out, json_string_value(json_object_get(result, c->key)));
		else
			put_field(out, result, c->key);
		buf_puts(out, "</dd>\n");
	}
	buf_puts(out, "</dl>\n");
}

void html_end(struct buf *out)
{
	buf_puts(out, "</main>\n</body>\n</html>\n");
}

void result_put_html(struct buf *out, const json_t *result)
{
	static const struct column facts[] = {
		{ "Source", "source", "path" },
		{ "Cluster", "cluster", "" },
		{ "Time of the audit", "time", "" },
		{ "Complete up to", "complete_until", "" },
		{ "Records verified", "records", "" },
		{ "SHA-256 of the trust file", "trust_sha256", "" },
		{ 0 },
	};
	static const struct column findings[] = {
		{ "Shard", "shard", "number" },	    { "Node", "node", "number" },
		{ "Offset", "offset", "number" },   { "Before offset", "offset_end", "number" },
		{ "Check", "check", "time" },	    { "Finding", "message", "" },
		{ "Evidence", "evidence", "code" }, { 0 },
	};
	static const struct column shards[] = {
		{ "Shard", "shard", "number" },
		{ "Result", "verdict", "" },
		{ "First offset", "start", "number" },
		{ "Signed size", "size", "number" },
		{ "Records verified", "records", "number" },
		{ "Without payload", "redacted", "number" },
		{ "Cosigners", "cosignatures", "number" },
		{ "Witnesses", "witnesses", "number" },
		{ "Signed at", "signed_at", "time" },
		{ 0 },
	};
	static const struct column checkpoints[] = {
		{ "Shard", "shard", "number" },	       { "Epoch", "epoch", "number" },
		{ "Signer set", "signers", "number" }, { "Size", "size", "number" },
		{ "Root hash", "root", "code" },       { 0 },
	};
	static const struct column actions[] = {
		{ "Time", "time", "time" },
		{ "Shard", "shard", "number" },
		{ "Offset", "offset", "number" },
		{ "Actor", "actor", "" },
		{ "Action", "action", "" },
		{ "Details", "details", "" },
		{ 0 },
	};
	static const struct column erasures[] = {
		{ "Time", "time", "time" },
		{ "Account", "account", "code" },
		{ "State", "state", "time" },
		{ "Details", "message", "" },
		{ 0 },
	};
	static const struct column changes[] = {
		{ "Time", "time", "time" },	  { "Shard", "shard", "number" },
		{ "Offset", "offset", "number" }, { "Signer set", "version", "number" },
		{ "Epoch", "epoch", "number" },	  { "Nodes", "nodes", "" },
		{ "Change", "change", "" },	  { 0 },
	};
	const json_t *text;
	size_t i;

	html_begin(out, result, facts);
	if (json_array_size(json_object_get(result, "findings")))
		html_put_table(out, "Findings", findings, json_object_get(result, "findings"));
	html_put_table(out, "Shards", shards, json_object_get(result, "shards"));
	buf_puts(out, "<h2>What was not proved</h2>\n");
	json_array_foreach(json_object_get(result, "notes"), i, text)
		html_put_element(out, "p", json_string_value(text));
	buf_puts(out, "<p>No audit of the log proves:</p>\n<ul>\n");
	for (i = 0; i < sizeof always_unproved / sizeof *always_unproved; i++)
		html_put_element(out, "li", always_unproved[i]);
	buf_puts(out, "</ul>\n");
	html_put_table(out, "Erasures", erasures, json_object_get(result, "erasures"));
	html_put_table(out, "Operator actions", actions,
		       json_object_get(result, "operator_actions"));
	html_put_table(out, "Signer and epoch changes", changes,
		       json_object_get(result, "signer_changes"));
	html_put_table(out, "Checkpoints", checkpoints, json_object_get(result, "shards"));
	html_end(out);
}
