/* Opens the log source and the files that quipu-audit's command line names, and reports
 * failures. */
#include "tools/quipu-audit/tool.h"
#include "base/clock.h"
#include "base/codec/hex.h"
#include "base/crypto/tls.h"
#include "base/minmax.h"
#include "base/os/file.h"
#include "base/timestamp.h"
#include "tools/lib/display.h"

#include <inttypes.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define TRUST_BYTES_MAX (2u << 20)
#define CLOCK_SKEW_MAX_S 300 /* between the auditor and the cluster */

int tool_report(int status, const char *fmt, ...)
{
	char line[2 * ERR_MSG_MAX];
	struct buf safe = BUF_INIT;
	va_list ap;

	va_start(ap, fmt);
	vsnprintf(line, sizeof line, fmt, ap);
	va_end(ap);
	plain_printable(&safe, line, strlen(line), false);
	/* On a terminal, the line replaces a progress bar. */
	fprintf(stderr, "%squipu-audit: %s\n", isatty(STDERR_FILENO) ? "\r\033[K" : "",
		(const char *)safe.data);
	buf_release(&safe);
	return status;
}

int tool_report_finding(const struct finding *f)
{
	char offset[32] = "";

	if (f->offset != FINDING_NO_OFFSET)
		snprintf(offset, sizeof offset, ", offset %" PRIu64, f->offset);
	if (finding_is_tampering(f->class))
		return tool_report(AUDIT_FAILED, "shard %u%s: verification failed (%s): %s",
				   f->shard, offset, finding_name(f->class), f->message);
	if (f->class == FINDING_EPOCH)
		return tool_report(AUDIT_NEW_EPOCH, "shard %u: %s; use --accept-epoch to continue",
				   f->shard, f->message);
	if (f->class == FINDING_INTERRUPTED)
		return AUDIT_INTERRUPTED;
	return tool_report(AUDIT_UNAVAILABLE, "shard %u%s: %s", f->shard, offset, f->message);
}

int tool_report_source_error(const struct err *e)
{
	if (e->code == ERR_CLOSED)
		return AUDIT_INTERRUPTED;
	return tool_report(e->code == ERR_FORMAT  ? AUDIT_USAGE :
			   e->code == ERR_CORRUPT ? AUDIT_FAILED :
						    AUDIT_UNAVAILABLE,
			   "%s", e->msg);
}

static void on_signal(int number)
{
	(void)number;
	source_interrupt();
}

/* The first signal lets the command finish its output. A second one ends the process. */
static void handle_signals(void)
{
	struct sigaction action = { .sa_handler = on_signal,
				    .sa_flags = SA_RESETHAND | SA_RESTART };

	sigaction(SIGINT, &action, NULL);
	sigaction(SIGTERM, &action, NULL);
	signal(SIGPIPE, SIG_IGN);
}

static void on_outage(const char *cause)
{
	tool_report(0, "%s; retrying", cause);
}

int tool_load_trust(struct tool *t)
{
	struct buf text = BUF_INIT;
	struct err e;
	int rv;

	if (!t->trust_path)
		return cli_usage_error("--trust is required");
	rv = file_read_all(t->trust_path, TRUST_BYTES_MAX, &text, &e);
	if (!rv)
		rv = msglog_trust_parse(&t->trust, text.data, text.len, &e);
	if (!rv)
		sha256(text.data, text.len, t->trust_sha256);
	t->trust_file_shards = t->trust.shards;
	buf_release(&text);
	if (!rv)
		return AUDIT_OK;
	t->trust.pins = NULL;
	return tool_report(AUDIT_USAGE, "cannot load the trust file %s: %s", t->trust_path, e.msg);
}

int tool_check_ca(const struct tool *t)
{
	struct tls_ctx *tls;
	struct err e;

	if (!t->live.ca)
		return AUDIT_OK;
	if (tls_ctx_new(&tls, TLS_CLIENT, &(struct tls_files){ .ca = t->live.ca }, &e))
		return tool_report(AUDIT_USAGE, "%s", e.msg);
	tls_ctx_free(tls);
	return AUDIT_OK;
}

static int open_source(struct tool *t, struct err *e)
{
	if (t->backup)
		return source_open_backup(&t->source, t->backup, e);
	if (t->bundle)
		return source_open_bundle(&t->source, t->bundle, e);
	t->live.patience_ms = t->timeout_s * 1000ull;
	t->live.on_outage = on_outage;
	return source_open_live(&t->source, &t->live, e);
}

/* A bundle may have only some of the shards. Ignoring the others silently would let its author
 * hide them, so the user has to select a shard. */
static bool source_has_shards(const struct tool *t, uint32_t end, struct finding *f)
{
	for (uint32_t i = t->first_shard; i < end; i++) {
		if (i < t->source->shards && t->source->bounds[i].present)
			continue;
		*f = (struct finding){ FINDING_UNAVAILABLE, i, FINDING_NO_OFFSET, "" };
		snprintf(f->message, sizeof f->message,
			 "%s does not contain shard %u; select another one with --shard",
			 t->source->name, i);
		return false;
	}
	return true;
}

static int select_shards(struct tool *t)
{
	uint32_t known = (uint32_t)max_u64(t->trust.shards, t->source->shards);
	struct finding f;

	t->first_shard = t->shard == ALL_SHARDS ? 0 : t->shard;
	t->end_shard = t->shard == ALL_SHARDS ? t->trust.shards : t->shard + 1;
	if (t->end_shard > known && !t->public_only)
		return cli_usage_error("--shard must be less than %u", known);
	if (!source_has_shards(t, t->end_shard, &f))
		return tool_report(AUDIT_UNAVAILABLE, "%s", f.message);
	return AUDIT_OK;
}

static bool extend_trust(struct tool *t, uint32_t shards, struct finding *f)
{
	struct reader r;

	tool_reader_init(t, &r, 0);
	r.accept_epoch = true; /* The readers of the selected shards report a restore. */
	reader_extend_trust(&r, &t->trust, shards);
	*f = r.finding;
	reader_release(&r);
	audit_state_extend(&t->state, t->trust.shards);
	return !f->class;
}

static enum finding_class read_cut(struct tool *t, struct err *e)
{
	const struct msglog_trust *trust = &t->trust;
	int rv = source_read_signed_cut(t->source, &t->cut_text, e);

	if (!rv && !t->cut_text.len)
		rv = err_set(
			e, ERR_NOT_FOUND,
			"%s has no signed cut, so only single shards can be verified, with --shard",
			t->source->name);
	else if (rv)
		err_wrap(e, "cannot read the signed cut");
	if (!rv)
		rv = audit_cut_parse(&t->cut, t->cut_text.data, t->cut_text.len,
				     trust->has_log_key ? trust->log_key : NULL, e);
	if (!rv && memcmp(t->cut.cluster, trust->cluster, sizeof trust->cluster))
		rv = err_set(e, ERR_SIGNATURE, "the signed cut is of another cluster");
	if (rv == ERR_SIGNATURE || (!t->source->live && (rv == ERR_FORMAT || rv == ERR_CORRUPT)))
		return FINDING_CUT;
	return rv == ERR_CLOSED ? FINDING_INTERRUPTED : rv ? FINDING_UNAVAILABLE : FINDING_NONE;
}

bool tool_read_cut(struct tool *t, struct finding *f)
{
	struct err e;

	*f = (struct finding){ .offset = FINDING_NO_OFFSET };
	audit_cut_release(&t->cut);
	if (t->shard != ALL_SHARDS || !(f->class = read_cut(t, &e)))
		return true;
	memcpy(f->message, e.msg, sizeof f->message);
	audit_cut_release(&t->cut);
	buf_clear(&t->cut_text);
	return false;
}

bool tool_add_shards(struct tool *t, uint32_t signed_shards, struct finding *f)
{
	uint32_t end = t->end_shard;
	struct err e;

	if (t->shard == ALL_SHARDS) {
		signed_shards = (uint32_t)max_u64(signed_shards, t->cut.n_shards);
		/* The bounds may predate the signer set. After an error they lack the shards. */
		if (signed_shards > t->source->shards)
			source_refresh(t->source, NULL, &e);
		end = (uint32_t)max_u64(signed_shards, t->source->shards);
	}
	if (!source_has_shards(t, end, f) || (end > t->trust.shards && !extend_trust(t, end, f)))
		return false;
	t->end_shard = end;
	return true;
}

int tool_open(struct tool *t)
{
	char found[33], trusted[33];
	struct err e;

	if (!!t->live.n_servers + !!t->backup + !!t->bundle != 1)
		return cli_usage_error(
			"exactly one of --server, --backup and --bundle is required");
	if (t->live.n_servers && !t->live.credential && !t->public_only)
		return cli_usage_error("--server requires --credential");
	if (!t->trust.pins && tool_load_trust(t))
		return AUDIT_USAGE;
	if (audit_state_load(&t->state, t->state_path, &t->trust, &e))
		return tool_report(AUDIT_USAGE, "%s", e.msg);
	handle_signals();
	t->opened_ms = clock_wall_ms(&clock_real);
	if (open_source(t, &e)) {
		/* A backup or bundle that cannot be opened is an unusable local file. */
		if (!t->live.n_servers && e.code != ERR_CORRUPT)
			return tool_report(AUDIT_USAGE, "%s", e.msg);
		return tool_report_source_error(&e);
	}
	if (memcmp(t->source->cluster, t->trust.cluster, sizeof t->trust.cluster))
		return tool_report(AUDIT_FAILED,
				   "%s is cluster %s, but the trust file is for cluster %s",
				   t->source->name, hex_encode(found, t->source->cluster, 16),
				   hex_encode(trusted, t->trust.cluster, 16));
	return select_shards(t);
}

int tool_open_all(struct tool *t)
{
	struct finding f;
	int status = tool_open(t);

	return status || tool_add_shards(t, 0, &f) ? status : tool_report_finding(&f);
}

void tool_close(struct tool *t)
{
	source_close(t->source);
	audit_cut_release(&t->cut);
	buf_release(&t->cut_text);
	audit_state_release(&t->state);
	msglog_trust_release(&t->trust);
}

void tool_reader_init(struct tool *t, struct reader *r, uint32_t shard)
{
	reader_init(r, t->source, &t->trust, shard, &t->state.shard[shard]);
	r->accept_epoch = t->accept_epoch;
}

bool tool_misses_records(const struct tool *t, struct gap gap, uint64_t unread,
			 char text[ERR_MSG_MAX])
{
	uint64_t since_ms = t->replay.filter.since_ms;
	char newest[TIMESTAMP_SIZE] = "";

	if (!since_ms)
		gap.first = max_u64(gap.first, unread);
	/* A trim dates the copies of a slot move by their originals. */
	if (gap.first >= gap.end - gap.n_permanent ||
	    (gap.newest_ms < since_ms && !t->replay.filter.moved))
		return false;
	if (gap.newest_ms <= CLOCK_UNIX_MAX_MS)
		timestamp_format(newest, gap.newest_ms);
	snprintf(text, ERR_MSG_MAX,
		 "offsets %" PRIu64 " to %" PRIu64 " are missing from the source%s%s%s", gap.first,
		 gap.end - 1, *newest ? ", with times up to " : "", newest,
		 gap.permanent_end > gap.first ?
			 ", except for the permanent records, such as operators' actions" :
			 "");
	return true;
}

uint64_t tool_complete_s(const struct tool *t, uint64_t signed_s)
{
	return min_u64(signed_s, t->cut.n_shards ? t->cut.time_s : UINT64_MAX);
}

/* Without a cut, an idle shard keeps its old checkpoint, so only the gateway's claim remains. */
static bool is_current(const struct tool *t, uint64_t complete_s)
{
	return t->source->live &&
	       (!t->cut.n_shards || complete_s + CLOCK_SKEW_MAX_S >= t->opened_ms / 1000);
}

bool tool_period_exceeds(uint64_t since_ms, uint64_t until_ms, uint64_t complete_s,
			 char text[ERR_MSG_MAX])
{
	uint64_t complete_ms = min_u64(complete_s, CLOCK_UNIX_MAX_MS / 1000) * 1000;
	bool starts_later = since_ms && since_ms >= complete_ms;
	char time[TIMESTAMP_SIZE];

	if (!starts_later && until_ms <= complete_ms)
		return false;
	snprintf(text, ERR_MSG_MAX,
		 "the source is complete only up to %s, which is before the %s of the period",
		 timestamp_format(time, complete_ms), starts_later ? "start" : "end");
	return true;
}

bool tool_ends_early(const struct tool *t, uint64_t complete_s, char text[ERR_MSG_MAX])
{
	const struct filter *filter = &t->replay.filter;

	if (is_current(t, complete_s) ||
	    !tool_period_exceeds(filter->since_ms, filter->until_ms, complete_s, text))
		return false;
	if (t->source->live)
		snprintf(text + strlen(text), ERR_MSG_MAX - strlen(text),
			 " (check the clock of this machine)");
	return true;
}

int tool_report_end(const struct tool *t, uint64_t signed_s)
{
	uint64_t complete_s = min_u64(tool_complete_s(t, signed_s), CLOCK_UNIX_MAX_MS / 1000);
	char text[ERR_MSG_MAX];

	if (tool_ends_early(t, complete_s, text))
		return tool_report(AUDIT_INCOMPLETE, "%s; use a later source", text);
	if (!t->source->live && !t->quiet)
		tool_report(0, "the source is complete only up to %s",
			    timestamp_format(text, complete_s * 1000));
	return AUDIT_OK;
}

void tool_report_update(const struct reader *r)
{
	const struct source_bounds *bounds = &r->source->bounds[r->shard];

	if (r->new_epoch)
		tool_report(0, "shard %u: accepted epoch %u; %s", r->shard, r->state.epoch,
			    r->rewound ? "the restore lost verified records, so the shard is read "
					 "again from its start" :
					 "all verified records are still in the log");
	if (!r->source->live && bounds->end > r->end)
		tool_report(0,
			    "shard %u: skipping offsets %" PRIu64 " to %" PRIu64
			    ", which no checkpoint in %s covers",
			    r->shard, r->end, bounds->end - 1, r->source->name);
}
