/* quipu-audit replay: prints verified records, merged by Lamport timestamp and shard.
 *
 * The merge runs in rounds. Each round obtains a cut, which is a timestamp that no future record
 * can precede, waits for checkpoints that cover it, and prints all records up to it. Without
 * --follow there is one round. The saved position never passes a record that has not been written,
 * so a crash can repeat records but cannot skip any.
 *
 * A shard that is added after a cut joins the next round. It receives messages only after a slot
 * move has raised its clock above the source shard's, and therefore above the cut. */
#include "base/alloc.h"
#include "base/clock.h"
#include "base/minmax.h"
#include "base/os/file.h"
#include "tools/lib/progress.h"
#include "tools/quipu-audit/tool.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define PAGES_BYTES (16u << 20) /* for one page of each shard; prefetching takes as much again */
#define OUTPUT_BYTES (64u << 10)
#define TICK_RECORDS 256 /* between checks of the clock */
#define SAVE_INTERVAL_MS 1000
#define COMMIT_INTERVAL_MS 5000
#define FOLLOW_POLL_MS 250
#define NOT_COMMITTED UINT64_MAX

struct stream {
	struct reader reader;
	struct record record; /* The next record to print, if has_record. */
	bool has_record;
	uint64_t previous_lamport; /* of the record before it */
	bool started;
	uint64_t gap_end;	/* of the last gap that report_gap() has handled */
	uint64_t n_permanent;	/* read in this run */
	uint64_t permanent_end; /* This run has read every permanent record before this offset. */
	uint64_t committed;
};

struct replay {
	struct tool *tool;
	const struct replay_options *options;
	struct stream *streams;
	uint32_t n_streams;
	/* A binary min-heap of the streams that have a record up to the cut. */
	struct heap_item {
		uint64_t lamport;
		uint32_t stream;
	} *heap;
	uint32_t heap_len;

	struct formatter formatter;
	struct buf output;
	bool output_failed, incomplete;
	/* Why a backup or bundle does not match its signed cut. Its records are still printed. */
	struct finding cut_finding;
	struct progress progress;
	uint64_t verified, printed, saved_ms, committed_ms;
};

/* ---- Output and saved positions ---------------------------------------------------------- */

static int flush_output(struct replay *p)
{
	struct err e;

	if (file_write_all(STDOUT_FILENO, p->output.data, p->output.len, "standard output", &e)) {
		p->output_failed = true;
		return e.sys == EPIPE ? AUDIT_BROKEN_PIPE : tool_report(AUDIT_USAGE, "%s", e.msg);
	}
	buf_clear(&p->output);
	return AUDIT_OK;
}

static struct shard_state printed_state(const struct stream *s)
{
	struct shard_state state = s->reader.state;

	if (s->has_record) {
		state.next = s->record.offset;
		state.lamport = s->previous_lamport;
	}
	return state;
}

static int save_position(struct replay *p)
{
	struct tool *t = p->tool;
	struct err e;
	int status = flush_output(p);

	p->saved_ms = clock_ms(&clock_real);
	for (uint32_t i = 0; !status && i < p->n_streams; i++)
		t->state.shard[t->first_shard + i] = printed_state(&p->streams[i]);
	if (status || (!t->state_path && !p->options->consumer))
		return status;
	/* Pipes and terminals cannot be synced. */
	if (fdatasync(STDOUT_FILENO) && errno != EINVAL && errno != EROFS) {
		p->output_failed = true;
		return tool_report(AUDIT_USAGE, "cannot sync standard output: %s", strerror(errno));
	}
	if (t->state_path && audit_state_save(&t->state, t->state_path, &e)) {
		p->output_failed = true;
		return tool_report(AUDIT_USAGE, "%s", e.msg);
	}
	return AUDIT_OK;
}

/* Commits the positions that were saved last. */
static int commit_position(struct replay *p)
{
	struct tool *t = p->tool;
	struct err e;

	for (uint32_t i = 0; p->options->consumer && i < p->n_streams; i++) {
		uint32_t shard = t->first_shard + i;
		uint64_t next = t->state.shard[shard].next;

		if (next == p->streams[i].committed)
			continue;
		if (source_commit(t->source, shard, p->options->consumer, next, &e)) {
			err_wrap(&e, "cannot commit the offset of shard %u", shard);
			return tool_report_source_error(&e);
		}
		p->streams[i].committed = next;
	}
	p->committed_ms = clock_ms(&clock_real);
	return AUDIT_OK;
}

static int commit_if_due(struct replay *p)
{
	return clock_ms(&clock_real) - p->committed_ms < COMMIT_INTERVAL_MS ? AUDIT_OK :
									      commit_position(p);
}

static int tick(struct replay *p)
{
	int status = AUDIT_OK;

	progress_add(&p->progress, p->verified - p->progress.done, false);
	if (source_interrupted())
		return AUDIT_INTERRUPTED;
	if (clock_ms(&clock_real) - p->saved_ms >= SAVE_INTERVAL_MS)
		status = save_position(p);
	return status ? status : commit_if_due(p);
}

/* ---- Reading one shard ------------------------------------------------------------------- */

static int report_finding(struct replay *p, const struct finding *f)
{
	int status = flush_output(p);

	return status ? status : tool_report_finding(f);
}

/* A restore invalidates the credential. The heads are public, and show whether that happened. */
static int report_refresh_error(struct replay *p, const struct err *e)
{
	struct reader *r = &p->streams[0].reader;

	if (e->code == ERR_INVALID && reader_update(r, 0) >= FINDING_EPOCH)
		return report_finding(p, &r->finding);
	return tool_report_source_error(e);
}

/* Later records can show that a gap precedes --since, so it is reported as late as possible. */
static void report_gap(struct replay *p, struct stream *s, struct gap gap)
{
	bool answered = filter_is_permanent(&p->options->filter) && s->permanent_end >= gap.end;
	char text[ERR_MSG_MAX];

	if (gap.end != s->gap_end && !answered && tool_misses_records(p->tool, gap, 0, text)) {
		p->incomplete = true;
		tool_report(0,
			    "shard %u: %s; use `quipu-audit verify` to check that "
			    "their deletion was logged",
			    s->reader.shard, text);
	}
	s->gap_end = gap.end;
}

/* These records state how many permanent ones the shard has had (consensus/fsm/permanent.h). */
static void count_permanent(struct stream *s, const struct record *r)
{
	bool permanent = record_is_permanent(r->kind);

	s->n_permanent += permanent;
	if ((permanent || r->kind == RECORD_TRIM) && r->seq == s->n_permanent)
		s->permanent_end = r->offset + 1;
}

/* Reads the stream's next record, if it has one. */
static int advance(struct replay *p, struct stream *s)
{
	struct gap previous = s->reader.gap;
	enum reader_event event;

	s->previous_lamport = s->reader.state.lamport;
	while ((event = reader_next(&s->reader, &s->record)) == READER_GAP) {
		report_gap(p, s, previous);
		previous = s->reader.gap;
	}
	s->has_record = event > READER_END;
	if (s->has_record)
		count_permanent(s, &s->record);
	return event == READER_FAILED ? report_finding(p, &s->reader.finding) : AUDIT_OK;
}

/* Skips to the first record of --since. The source's answer is not signed, so it is used only if
 * the verified record before it is older. */
static int seek_time(struct replay *p, struct reader *r)
{
	struct audit_request request = { AUDIT_Q_FIND_TIME, .from = p->options->filter.since_ms };
	uint64_t start = r->state.next, offset;
	struct buf response = BUF_INIT;
	struct record record;
	struct err e;
	int rv = source_query(r->source, r->shard, &request, &response, &e);

	offset = rv ? 0 : min_u64(get_u64(response.data), min_u64(r->end, r->stop));
	buf_release(&response);
	if (rv)
		return tool_report_source_error(&e);
	if (offset <= start)
		return AUDIT_OK;
	reader_seek(r, offset - 1);
	if (reader_next(r, &record) != READER_RECORD || record.time_ms >= request.from)
		reader_seek(r, start);
	return AUDIT_OK;
}

static int start_stream(struct replay *p, struct stream *s)
{
	struct reader *r = &s->reader;

	s->started = true;
	if (p->options->from > r->state.next)
		reader_seek(r, p->options->from);
	return p->options->filter.since_ms ? seek_time(p, r) : AUDIT_OK;
}

static bool needs_checkpoint(const struct stream *s)
{
	const struct reader *r = &s->reader;
	uint64_t end = r->source->bounds[r->shard].end;

	/* A log that has shrunk needs one too, which shows a restore or a rollback. */
	return !s->started || end > r->end || end < r->checkpoint.size;
}

static int update_stream(struct replay *p, struct stream *s)
{
	struct reader *r = &s->reader;
	int status;

	if (reader_update(r, r->source->bounds[r->shard].end))
		return report_finding(p, &r->finding);
	tool_report_update(r);
	r->accept_epoch = false; /* The option does not apply to future restores. */
	if (!p->cut_finding.class && reader_check_cut(r, &p->tool->cut))
		p->cut_finding = r->finding;
	status = s->started ? AUDIT_OK : start_stream(p, s);
	if (!status)
		reader_prefetch(r);
	return status;
}

/* ---- Merging ----------------------------------------------------------------------------- */

static bool precedes(struct heap_item a, struct heap_item b)
{
	return a.lamport != b.lamport ? a.lamport < b.lamport : a.stream < b.stream;
}

static void sift_down(struct replay *p, uint32_t i)
{
	struct heap_item item = p->heap[i];
	uint32_t child;

	for (; (child = 2 * i + 1) < p->heap_len; i = child) {
		child += child + 1 < p->heap_len && precedes(p->heap[child + 1], p->heap[child]);
		if (!precedes(p->heap[child], item))
			break;
		p->heap[i] = p->heap[child];
	}
	p->heap[i] = item;
}

static int fill_heap(struct replay *p, uint64_t cut)
{
	p->heap_len = 0;
	p->progress.total = p->verified;
	for (uint32_t i = 0; i < p->n_streams; i++) {
		struct stream *s = &p->streams[i];
		int status = s->has_record ? AUDIT_OK : advance(p, s);

		if (status)
			return status;
		if (!s->has_record || s->record.lamport > cut)
			continue;
		p->heap[p->heap_len++] = (struct heap_item){ s->record.lamport, i };
		p->progress.total += min_u64(s->reader.end, s->reader.stop) - s->record.offset;
	}
	for (uint32_t i = p->heap_len / 2; i-- > 0;)
		sift_down(p, i);
	return AUDIT_OK;
}

static int merge(struct replay *p, uint64_t cut)
{
	int status = fill_heap(p, cut);

	while (!status && p->heap_len) {
		struct stream *s = &p->streams[p->heap[0].stream];

		if (filter_matches(&p->options->filter, &s->record)) {
			format_record(&p->formatter, &p->output, s->reader.shard, &s->record);
			p->printed++;
		}
		p->verified++;
		status = advance(p, s);
		if (s->has_record && s->record.lamport <= cut)
			p->heap[0].lamport = s->record.lamport;
		else
			p->heap[0] = p->heap[--p->heap_len];
		sift_down(p, 0);
		if (!status && p->output.len >= OUTPUT_BYTES)
			status = flush_output(p);
		if (!status && p->verified % TICK_RECORDS == 0)
			status = tick(p);
	}
	return status;
}

/* Opens a stream for each selected shard that has none yet. */
static void open_streams(struct replay *p)
{
	struct tool *t = p->tool;
	uint32_t n = t->end_shard - t->first_shard;

	p->streams = xrealloc(p->streams, n * sizeof *p->streams);
	p->heap = xrealloc(p->heap, n * sizeof *p->heap);
	for (; p->n_streams < n; p->n_streams++) {
		struct stream *s = &p->streams[p->n_streams];

		*s = (struct stream){ .committed = NOT_COMMITTED };
		tool_reader_init(t, &s->reader, t->first_shard + p->n_streams);
		s->reader.stop = p->options->to;
		s->reader.read_permanent = true;
	}
	for (uint32_t i = 0; i < n; i++)
		p->streams[i].reader.page_bytes = min_u64(PAGES_BYTES / n, AUDIT_PAGE_BYTES_MAX);
}

/* Opens streams for added shards. Returns AUDIT_OK or the exit status. */
static int add_streams(struct replay *p)
{
	struct tool *t = p->tool;
	struct finding f;

	if (!tool_add_shards(t, msglog_signed_shards(&p->streams[0].reader.signers), &f))
		return report_finding(p, &f);
	open_streams(p);
	return AUDIT_OK;
}

static int run_round(struct replay *p)
{
	uint64_t cut = UINT64_MAX;
	int status = AUDIT_OK;
	struct err e;

	if (p->tool->shard == ALL_SHARDS && source_refresh(p->tool->source, &cut, &e))
		return report_refresh_error(p, &e);
	for (uint32_t i = 0; !status && i < p->n_streams; i++) {
		if (needs_checkpoint(&p->streams[i]))
			status = update_stream(p, &p->streams[i]);
		if (!status && i == 0)
			status = add_streams(p);
	}
	/* The first commit registers the consumer, so it precedes the reading. */
	if (!status && !p->committed_ms && !(status = save_position(p)))
		status = commit_position(p);
	if (!status)
		status = merge(p, cut);
	for (struct stream *s = p->streams; s < p->streams + p->n_streams; s++)
		report_gap(p, s, s->reader.gap);
	return status;
}

static bool has_new_records(const struct replay *p)
{
	for (const struct stream *s = p->streams; s < p->streams + p->n_streams; s++)
		if (s->has_record || needs_checkpoint(s) ||
		    s->reader.state.next < min_u64(s->reader.end, s->reader.stop))
			return true;
	return p->tool->shard == ALL_SHARDS && p->tool->source->shards > p->n_streams;
}

/* Polls the status, which unlike a cut writes nothing to the shards. */
static int wait_for_records(struct replay *p)
{
	int status = save_position(p);
	struct err e;

	do {
		if (!status)
			status = commit_if_due(p);
		if (!status &&
		    (source_sleep(FOLLOW_POLL_MS, &e) || source_refresh(p->tool->source, NULL, &e)))
			status = report_refresh_error(p, &e);
	} while (!status && !has_new_records(p));
	return status;
}

static int run_rounds(struct replay *p)
{
	int status = run_round(p);

	progress_add(&p->progress, p->verified - p->progress.done, false);
	progress_end(&p->progress);
	p->progress.quiet = true;
	while (!status && p->tool->follow && !(status = wait_for_records(p)))
		status = run_round(p);
	return status;
}

/* ---- The command ------------------------------------------------------------------------- */

static int check_options(const struct tool *t)
{
	const struct replay_options *o = &t->replay;

	if ((o->from || o->to != UINT64_MAX) && t->shard == ALL_SHARDS)
		return cli_usage_error("--from and --to require --shard");
	if (o->from > o->to)
		return cli_usage_error("--from must not exceed --to");
	if ((t->follow || o->consumer) && !t->live.n_servers)
		return cli_usage_error("--follow and --consumer require --server");
	if (t->follow && (o->to != UINT64_MAX || o->filter.until_ms))
		return cli_usage_error("--follow cannot be combined with --to or --until");
	return AUDIT_OK;
}

int cmd_replay(struct tool *t)
{
	struct replay p = { .tool = t,
			    .options = &t->replay,
			    .formatter = { t->replay.format, t->replay.payload } };
	int status = check_options(t), saved;
	uint64_t signed_s = UINT64_MAX;

	if (status || (status = tool_open_all(t)))
		return status;
	/* Unlike a file, a cluster is read up to the Lamport cut of each round. */
	if (!t->source->live)
		tool_read_cut(t, &p.cut_finding);
	if (t->follow)
		t->source->patience_ms = SOURCE_PATIENCE_UNLIMITED;
	open_streams(&p);
	/* A resumed run appends to the output of the previous one. */
	if (t->replay.format != FORMAT_CSV || !t->state.shard[t->first_shard].signers.version)
		format_header(&p.formatter, &p.output);
	progress_begin(&p.progress, "replay", 0, t->quiet || isatty(STDOUT_FILENO));
	p.progress.unit = "records";
	status = run_rounds(&p);
	/* committed_ms is set once all checkpoints have been verified. */
	saved = p.output_failed || !p.committed_ms ? AUDIT_OK : save_position(&p);
	if (!status)
		status = saved ? saved : commit_position(&p);
	if (!status && p.cut_finding.class)
		status = tool_report_finding(&p.cut_finding);
	if (!status && !t->quiet)
		tool_report(0, "verified %" PRIu64 " records and printed %" PRIu64, p.verified,
			    p.printed);
	for (uint32_t i = 0; i < p.n_streams; i++) {
		signed_s = min_u64(signed_s, reader_complete_s(&p.streams[i].reader));
		reader_release(&p.streams[i].reader);
	}
	if (!status)
		status = tool_report_end(t, signed_s);
	free(p.streams);
	free(p.heap);
	buf_release(&p.output);
	return (!status || status == AUDIT_INTERRUPTED) && p.incomplete ? AUDIT_INCOMPLETE : status;
}
