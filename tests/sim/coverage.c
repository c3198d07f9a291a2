/* Counts the faults and rare states of all seeds, to reveal those that are never exercised. */
#include "base/server/metric.h"
#include "tests/sim/run.h"

#include <inttypes.h>

static const char *const names[COVER_END] = {
	[COVER_POWER] = "power cuts",
	[COVER_KILL] = "kills",
	[COVER_DISK_EXIT] = "exits after disk faults",
	[COVER_RESTART] = "restarts",
	[COVER_TRUNCATED] = "log truncations",
	[COVER_TWO_LEADERS] = "reads at a deposed leader",
	[COVER_READ_FAILED] = "failed reads",
	[COVER_JOURNAL_NEARLY_FULL] = "polls: journal nearly full",
	[COVER_DIRTY_FULL] = "polls: dirty row limit",
	[COVER_DISK_PRESSURE] = "polls: disk pressure",
	[COVER_FAULTY] = "polls: faulty replica",
	[COVER_INSTALLING] = "polls: installing snapshot",
	[COVER_INSTALLED] = "snapshots installed",
	[COVER_UPGRADED] = "feature levels raised",
	[COVER_REVERTED] = "disks reverted",
	[COVER_WIPED] = "disks wiped",
	[COVER_REPAIRED] = "replicas rebuilt",
	[COVER_CREATED] = "replicas created",
	[COVER_RETIRED] = "replicas retired",
	[COVER_STATE_LOST] = "polls: Raft state lost",
	[COVER_SINGLE_VOTER] = "polls: single voter",
	[COVER_QUIESCENT] = "polls: quiescent under faults",
	[COVER_DEFERRED] = "polls: commands deferred",
	[COVER_IDLE_PARTITION] = "partitions while quiescent",
	[COVER_DUP_ACK] = "duplicate acks",
	[COVER_PAGE] = "history pages",
	[COVER_REFUSED] = "sends rejected",
	[COVER_CONN_BROKEN] = "connections broken",
	[COVER_CONN_REFUSED] = "connections refused",
	[COVER_LIST] = "device lists",
	[COVER_GROUP_DEVICE_CHANGE] = "device changes in groups",
	[COVER_DEMOTED] = "re-registered admins demoted",
	[COVER_REPLAY] = "replayed signatures refused",
	[COVER_INVITATION_DROP] = "copies over an invitation's budget",
	[COVER_KEY] = "one-time prekeys claimed",
	[COVER_PUSH] = "push notifications",
	[COVER_PUSH_DUPLICATE] = "duplicate notifications",
	[COVER_STILL_OFFLINE] = "notified but still offline",
	[COVER_FILE] = "uploads finished",
	[COVER_ORIGIN_COPY] = "copies to the origin",
	[COVER_ORIGIN_DUPLICATE] = "duplicate origin copies",
	[COVER_BIT_FLIP] = "bit flips",
	[COVER_STUCK] = "stuck origin copies",
	[COVER_HELD_FILE] = "deleted files kept by a hold",
	[COVER_JOURNAL_PURGED] = "purged journals searched",
	[COVER_CHECKPOINT] = "signed checkpoints verified",
	[COVER_SIGNERS] = "signer set changes followed",
	[COVER_COMMIT] = "offsets committed",
	[COVER_FENCED] = "commits fenced",
	[COVER_HOLD_EXCEEDED] = "deletions beyond the hold",
	[COVER_EXPIRED] = "records kept only for readers",
	[COVER_DELETED_BESIDE_HOLD] = "deletions during a legal hold",
	[COVER_ERASURE_DEFERRED] = "erasures deferred",
	[COVER_ERASURE_COMMITTED] = "erasures committed",
	[COVER_SHARD_ADDED] = "shards added",
	[COVER_MOVE_DONE] = "slot moves",
	[COVER_MOVE_CANCELLED] = "slot moves cancelled",
	[COVER_MOVE_REFUSED] = "slot moves refused",
	[COVER_MOVED_RECORD] = "records moved",
	[COVER_BUCKET_PUT] = "objects uploaded",
	[COVER_BUCKET_GET] = "blocks downloaded",
	[COVER_BUCKET_REMOVED] = "objects deleted",
	[COVER_BUCKET_FAULT] = "bucket faults",
};

static const struct {
	enum metric metric;
	const char *name;
} counts[COVER_COUNTS] = {
	{ M_ELECTIONS, "elections" },
	{ M_LEADER_CHANGES, "leader changes observed" },
	{ M_REPAIRS, "repairs" },
	{ M_SCRUB_PASSES, "scrub passes" },
	{ M_SCRUB_ERRORS, "scrub errors" },
	{ M_CONSISTENCY_CHECKS, "consistency checks" },
	{ M_CHECKPOINTS, "checkpoints" },
	{ M_JOURNAL_BATCHES, "commit batches" },
	{ M_APPLIED, "entries applied" },
	{ M_LOOP_REQUESTS_REFUSED, "full queues to the main loop" },
	{ M_LOOP_RESPONSES_DELAYED, "full queues to gateway loops" },
	{ M_SHARD_LOOP_JOBS, "jobs of shard loops" },
};

void coverage_add(struct coverage *sum, const struct coverage *c)
{
	unsigned i;

	for (i = 0; i < FAULTS; i++)
		sum->faults[i] += c->faults[i];
	for (i = 0; i < COVER_END; i++)
		sum->seen[i] += c->seen[i];
}

void coverage_count(struct coverage *c)
{
	unsigned i;

	for (i = 0; i < COVER_COUNTS; i++)
		c->counted[i] = metric_get(counts[i].metric);
}

struct table {
	FILE *f;
	unsigned col;
	char never[600];
	size_t len;
};

static void print_counter(struct table *t, const char *name, uint64_t n)
{
	if (n) {
		fprintf(t->f, "%s%10" PRIu64 " %-28s", t->col ? "" : "  ", n, name);
		t->col = (t->col + 1) % 3;
		if (!t->col)
			fputc('\n', t->f);
	} else if (t->len < sizeof t->never) {
		t->len += (size_t)snprintf(t->never + t->len, sizeof t->never - t->len, "%s%s",
					   t->len ? ", " : "", name);
	}
}

void coverage_print(const struct coverage *c, FILE *f)
{
	struct table t = { .f = f };
	size_t i;

	fprintf(f, "coverage:\n");
	for (i = 0; i < FAULTS; i++)
		print_counter(&t, fault_name((enum fault)i), c->faults[i]);
	for (i = 0; i < COVER_END; i++)
		print_counter(&t, names[i], c->seen[i]);
	for (i = 0; i < COVER_COUNTS; i++)
		print_counter(&t, counts[i].name, c->counted[i]);
	fprintf(f, "%snever: %s\n", t.col ? "\n" : "", t.len ? t.never : "-");
}
