/* Dumps a node's metadata files and its journal, including the commands inside Raft entries. */
#include "base/alloc.h"
#include "base/cursor.h"
#include "consensus/cluster/node_table.h"
#include "consensus/fsm/fsm.h"
#include "consensus/raft/raft_group.h"
#include "consensus/replica/discarded.h"
#include "consensus/transport/peer_disks.h"
#include "log/journal/format.h"
#include "log/journal/journal.h"
#include "log/meta/node_meta.h"
#include "log/meta/progress_meta.h"
#include "log/meta/recovery_marker.h"
#include "log/meta/replica_meta.h"
#include "services/command.h"
#include "tools/quipu-dump/dump.h"
#include "tools/quipud/service_list.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

int dump_nodemeta(struct dump *d, const char *path, const uint8_t *p, size_t n, struct err *e)
{
	struct nodemeta m;
	int rv = nodemeta_decode(&m, p, n, e);

	if (rv || d->quiet)
		return rv;
	out_begin(d, "node", path, 0);
	out_uint(d, "node", m.node_id);
	out_hex(d, "cluster", m.cluster_id, 16);
	out_hex(d, "disk", m.disk_id, 16);
	out_uint(d, "joined", m.joined);
	out_uint(d, "level", m.feature_level);
	out_uint(d, "epoch", m.cluster_epoch);
	out_uint(d, "bootstrap_nodes", m.bootstrap_nodes);
	if (m.restore_id)
		out_uint(d, "restore_id", m.restore_id);
	out_uint(d, "shards", m.shards);
	out_end(d);
	return 0;
}

int dump_progress(struct dump *d, const char *path, const uint8_t *p, size_t n, struct err *e)
{
	struct progress_meta *m = xmalloc(sizeof *m);
	int rv = progress_meta_decode(m, p, n, e);

	if (!rv && !d->quiet) {
		out_begin(d, "progress", path, 0);
		out_uint(d, "generation", m->history.generation);
		out_uint(d, "starts", m->history.starts);
		out_end(d);
		for (unsigned id = 1; id < NODE_ID_LIMIT; id++) {
			if (!m->peers[id].start)
				continue;
			out_begin(d, "peer-progress", path, 0);
			out_uint(d, "node", id);
			out_uint(d, "generation", m->peers[id].generation);
			out_uint(d, "start", m->peers[id].start);
			out_uint(d, "batch", m->peers[id].position);
			out_end(d);
		}
	}
	free(m);
	return rv;
}

int dump_replicameta(struct dump *d, const char *path, const uint8_t *p, size_t n, struct err *e)
{
	struct replicameta *m = xcalloc(1, sizeof *m);
	uint32_t i;
	int rv = replicameta_decode(m, p, n, e);

	if (!rv && !d->quiet) {
		out_begin(d, "replicas", path, 0);
		out_uint(d, "node", m->node_id);
		out_uint(d, "generation", m->seq);
		out_end(d);
		for (i = 0; i < SHARDS_MAX; i++) {
			if (m->shard[i].state == REPLICA_INITIAL &&
			    !m->shard[i].corrupt_generation && !m->shard[i].voters[0])
				continue;
			out_begin(d, "replica", path, 64 + 36 * i);
			out_uint(d, "shard", i);
			out_string(d, "state",
				   m->shard[i].state == REPLICA_PRESENT	   ? "present" :
				   m->shard[i].state == REPLICA_STATE_LOST ? "state-lost" :
				   m->shard[i].state == REPLICA_REVERTED   ? "reverted" :
				   m->shard[i].state == REPLICA_ABSENT	   ? "absent" :
				   m->shard[i].voters[0]		   ? "initial-voter" :
									     "unspecified");
			out_id(d, "replica_id", m->shard[i].replica_id);
			if (m->shard[i].corrupt_generation)
				out_uint(d, "corrupt", m->shard[i].corrupt_generation);
			out_end(d);
		}
	}
	free(m);
	return rv;
}

static void out_shards(struct dump *d, const char *name, const uint8_t *bits)
{
	char list[5 * SHARDS_MAX + 1] = "";
	size_t at = 0;
	uint32_t i;

	for (i = 0; i < SHARDS_MAX; i++)
		if (shard_bitmap_test(bits, i))
			at += (size_t)snprintf(list + at, sizeof list - at, "%s%u", at ? "," : "",
					       i);
	if (at)
		out_string(d, name, list);
}

int dump_recovered(struct dump *d, const char *path, const uint8_t *p, size_t n, struct err *e)
{
	static const char *const phases[] = { "none", "started", "done", "acknowledged" };
	struct recovery_marker r;
	char ids[NODE_SET_TEXT_MAX];
	int rv = recovery_marker_decode(&r, p, n, e);

	if (rv || d->quiet)
		return rv;
	out_begin(d, "recovered", path, 0);
	out_uint(d, "node", r.node_id);
	out_uint(d, "seq", r.seq);
	out_string(d, "phase", phases[r.phase]);
	out_uint(d, "epoch", r.epoch);
	out_string(d, "dead", node_set_format(r.dead, ids, sizeof ids));
	out_string(d, "survivors", node_set_format(r.survivors, ids, sizeof ids));
	out_string(d, "marked", node_set_format(r.marked, ids, sizeof ids));
	out_uint(d, "time", r.time_ms);
	out_shards(d, "kept", r.kept);
	out_shards(d, "discarded", r.discarded);
	out_end(d);
	return 0;
}

int dump_node_table(struct dump *d, const char *path, const uint8_t *p, size_t n, struct err *e)
{
	struct node_table *t = xcalloc(1, sizeof *t);
	unsigned id;
	int rv = node_table_decode(t, NULL, p, n, e);

	for (id = 1; id < NODE_ID_LIMIT && !d->quiet; id++) {
		const struct node_row *m = &t->rows[id];

		if (m->state == NODE_STATE_NONE)
			continue;
		out_begin(d, "member", path, 0);
		out_uint(d, "node", id);
		out_string(d, "state", node_state_name(m->state));
		out_uint(d, "version", m->version);
		out_uint(d, "since", m->since_ms);
		out_uint(d, "successor", m->successor);
		out_string(d, "address", m->address);
		out_string(d, "rack", m->rack);
		out_hex(d, "disk", m->disk_id, 16);
		out_end(d);
	}
	for (unsigned i = 0; i < t->n_revoked && !d->quiet; i++) {
		out_begin(d, "revoked", path, 0);
		out_string(d, "certificate", t->revoked[i].name);
		out_uint(d, "since", t->revoked[i].since_ms);
		out_end(d);
	}
	for (const struct replica_move *m = t->moves; m < t->moves + SHARDS_MAX && !d->quiet; m++) {
		if (!m->version)
			continue;
		out_begin(d, "move", path, 0);
		out_uint(d, "shard", m->shard);
		out_uint(d, "from", m->from);
		out_uint(d, "to", m->to);
		out_end(d);
	}
	if (t->epoch) {
		out_begin(d, "total", path, 0);
		out_uint(d, "epoch", t->epoch);
		out_end(d);
	}
	free(t);
	return rv;
}

int dump_peer_disks(struct dump *d, const char *path, const uint8_t *p, size_t n, struct err *e)
{
	struct peer_disks disks = { 0 };
	unsigned i;
	int rv = peer_disks_decode(&disks, p, n, e);

	if (rv || d->quiet)
		return rv;
	out_begin(d, "peer_disks", path, 0);
	out_uint(d, "seq", disks.seq);
	out_uint(d, "node", disks.self);
	out_hex(d, "cluster", disks.cluster_id, 16);
	if (disks.rejected_by)
		out_uint(d, "rejected_by", disks.rejected_by);
	out_end(d);
	for (i = 0; i < NODE_ID_LIMIT; i++) {
		const struct peer_disk *peer = &disks.peers[i];

		if (!peer->seen && !peer->serial)
			continue;
		out_begin(d, "peer", path, PEER_DISKS_ROWS_OFFSET + i * PEER_DISKS_ROW_SIZE);
		out_uint(d, "node", i);
		if (peer->seen)
			out_hex(d, "disk", peer->disk_id, 16);
		out_uint(d, "joined", peer->joined);
		if (peer->replaceable)
			out_uint(d, "any", 1);
		if (peer->serial)
			out_uint(d, "serial", peer->serial);
		out_end(d);
	}
	return 0;
}

/* ---- Commands in a Raft entry ------------------------------------------------------------ */

static const char *cmd_name(uint8_t t)
{
	static const char *const names[] = { [CMD_SEND] = "send",
					     [SYSTEM_CMD_META_INIT] = "meta-init",
					     [SYSTEM_CMD_FEATURE] = "feature",
					     [SYSTEM_CMD_NODE_SET] = "node-set",
					     [SYSTEM_CMD_REVOKE] = "revoke",
					     [SYSTEM_CMD_REPLICA_MOVE] = "replica-move",
					     [SYSTEM_CMD_RETAIN] = "retain",
					     [SYSTEM_CMD_MOVE] = "move",
					     [SYSTEM_CMD_SHARD_ADD] = "shard-add",
					     [SYSTEM_CMD_POLICY] = "policy" };

	return t < sizeof names / sizeof *names && names[t] ? names[t] : "?";
}

/* Prints the fields of a struct, except its secrets. */
static void dump_fields(struct dump *d, const char *prefix, const struct schema *schema,
			const void *value)
{
	for (const struct schema_field *f = schema->fields; f < schema->fields + schema->n_fields;
	     f++) {
		const char *member = (const char *)value + f->offset;
		struct bytes contents = schema_bytes(f, value);
		char name[96];

		if (f->secret)
			continue;
		snprintf(name, sizeof name, "%s.%s", prefix, f->name);
		if (f->kind == SCHEMA_NESTED)
			dump_fields(d, name, f->schema(), member);
		else if (f->kind == SCHEMA_ID)
			out_id(d, name, schema_uint(f, value));
		else if (f->kind == SCHEMA_UINT || f->kind == SCHEMA_BOOL)
			out_uint(d, name, schema_uint(f, value));
		else if (f->kind == SCHEMA_TEXT)
			out_string(d, name, member);
		else if (f->kind == SCHEMA_FIXED || d->payload)
			out_hex(d, name, contents.data, contents.len);
	}
}

static void dump_operation(struct dump *d, const char *file, uint64_t at, const uint8_t *p,
			   size_t n)
{
	struct decoded_operation decoded;
	struct err e;

	if (services_decode(quipu_services, &decoded, p, n, &e)) {
		out_corruption(d, file, at, e.msg);
		return;
	}
	out_begin(d, "command", file, at);
	out_string(d, "cmd", decoded.op->name);
	dump_fields(d, "req", decoded.op->request(), &decoded.request);
	out_end(d);
}

static void dump_command(struct dump *d, const char *file, uint64_t at, const uint8_t *p, size_t n)
{
	struct system_cmd sys = { 0 };
	struct cmd c = { 0 };
	struct err e;

	if (cmd_is_system(p, n) ? system_cmd_decode(&sys, p, n, &e) : cmd_decode(&c, p, n, &e)) {
		out_corruption(d, file, at, e.msg);
		return;
	}
	out_begin(d, "command", file, at);
	out_string(d, "cmd", cmd_name(p[0]));
	if (c.type == CMD_SEND) {
		out_id(d, "to", c.send.to);
		out_id(d, "from", c.send.from);
		out_uint(d, "device", c.send.device);
		out_uint(d, "device_epoch", c.send.device_epoch);
		out_uint(d, "part", c.send.part);
		out_uint(d, "seq", c.send.seq);
		out_uint(d, "after", c.send.after);
		out_uint(d, "class", c.send.cls);
		out_hex(d, "mid", c.send.mid, 16);
		out_uint(d, "body_len", c.send.body_len);
		if (d->payload)
			out_hex(d, "body", c.send.body, c.send.body_len);
	} else if (sys.type == SYSTEM_CMD_NODE_SET) {
		out_string(d, "op", sys.node.op == NODE_SET ? "set" : "replace");
		out_uint(d, "node", sys.node.row.id);
		out_string(d, "state", node_state_name(sys.node.row.state));
		out_uint(d, "version", sys.node.row.version);
		out_uint(d, "successor", sys.node.row.successor);
		out_hex(d, "disk", sys.node.row.disk_id, 16);
	} else if (sys.type == SYSTEM_CMD_REVOKE) {
		out_string(d, "op", sys.revoke.reinstate ? "reinstate" : "revoke");
		out_string(d, "certificate", sys.revoke.name);
	} else if (sys.type == SYSTEM_CMD_REPLICA_MOVE) {
		dump_fields(d, "move", replica_move_schema(), &sys.replica_move);
	} else if (sys.type == SYSTEM_CMD_RETAIN) {
		static const char *const ops[] = { "?",
						   "trim",
						   "dead",
						   "compact",
						   "roll",
						   "summaries",
						   "ttl",
						   [RETAIN_MINIMUM] = "minimum",
						   "consumer-hold",
						   "expire",
						   "distributed",
						   "erasure" };

		out_string(d, "op", ops[sys.retain.op]);
		out_uint(d, "base", sys.retain.base);
		out_uint(d, "end", sys.retain.end);
		out_uint(d, "epoch", sys.retain.epoch);
		out_uint(d, "generation", sys.retain.gen);
		out_uint(d, "bytes", sys.retain.bytes_len);
	}
	out_end(d);
}

static void dump_batch(struct dump *d, const char *file, uint64_t at, const uint8_t *p, size_t n)
{
	struct cursor c = cursor_of(p, n);
	struct batch_header h;
	unsigned i;

	batch_header_decode(&h, &c);
	out_begin(d, "batch", file, at);
	out_uint(d, "time_ms", h.time_ms);
	out_uint(d, "level", h.level);
	out_uint(d, "expiry_ms", h.expiry_ms);
	out_uint(d, "lamport_ceiling", h.lamport_ceiling);
	out_uint(d, "commands", h.count);
	out_end(d);
	for (i = 0; i < h.count && !c.bad; i++) {
		const uint8_t *cmd;
		size_t len;

		cursor_bytes(&c, 16);
		cmd = cursor_lv(&c, CMD_MAX, &len);
		if (len && cmd[0] == CMD_OPERATION)
			dump_operation(d, file, at + (uint64_t)(cmd - p), cmd, len);
		else if (!c.bad)
			dump_command(d, file, at + (uint64_t)(cmd - p), cmd, len);
	}
	if (!cursor_done(&c))
		out_corruption(d, file, at, "the command batch is truncated or has trailing bytes");
}

/* ---- Journal ----------------------------------------------------------------------------- */

struct journal_dump {
	struct dump *d;
	const char *only;
	uint64_t batches, records;
};

static void on_record(struct dump *d, const struct journal_walk_event *ev)
{
	static const char *const names[] = { "?",	   "entry",   "vote",	"truncate",
					     "checkpoint", "install", "signed", "repair" };

	out_begin(d, ev->type < 8 ? names[ev->type] : "?", ev->file, ev->offset);
	out_uint(d, "shard", ev->shard);
	out_uint(d, "term", ev->term);
	if (ev->type == JR_VOTE && ev->len == 8)
		out_uint(d, "vote", get_u64(ev->payload));
	else
		out_uint(d, "index", ev->index);
	if (ev->type == JR_ENTRY) {
		out_uint(d, "len", ev->len);
		if (ev->len)
			out_string(d, "kind",
				   ev->payload[0] == RAFT_GROUP_COMMAND ? "command" :
				   ev->payload[0] == RAFT_GROUP_BARRIER ? "barrier" :
				   ev->payload[0] == RAFT_GROUP_CHANGE	? "change" :
									  "?");
	}
	out_end(d);
	if (ev->type == JR_ENTRY && ev->len && ev->payload[0] == RAFT_GROUP_COMMAND)
		dump_batch(d, ev->file, ev->offset, ev->payload, ev->len);
}

static void on_event(void *arg, const struct journal_walk_event *ev)
{
	struct journal_dump *j = arg;
	struct dump *d = j->d;

	if (j->only && strcmp(j->only, ev->file))
		return;
	switch (ev->kind) {
	case JW_FILE:
		/* A preallocated file that was never used has no header, which is not
		 * corruption. */
		if (ev->corruption && strncmp(ev->corruption, "no header", 9))
			out_corruption(d, ev->file, 0, ev->corruption);
		if (d->quiet)
			break;
		out_begin(d, "journal", ev->file, 0);
		if (ev->corruption) {
			out_string(d, "state", ev->corruption);
		} else {
			out_uint(d, "use", ev->file_seq);
			out_uint(d, "batches_before", ev->batch);
		}
		out_end(d);
		break;
	case JW_BATCH:
		j->batches++;
		if (d->quiet)
			break;
		out_begin(d, "commit_batch", ev->file, ev->offset);
		out_uint(d, "use", ev->file_seq);
		out_uint(d, "commit_batch", ev->batch);
		out_uint(d, "len", ev->len);
		out_end(d);
		break;
	case JW_RECORD:
		j->records++;
		if (ev->corruption)
			out_corruption(d, ev->file, ev->offset, ev->corruption);
		else if (!d->quiet)
			on_record(d, ev);
		break;
	case JW_CORRUPTION:
		out_corruption(d, ev->file, ev->offset, ev->corruption);
		break;
	}
}

int dump_journal(struct dump *d, const char *dir, const char *only, struct err *e)
{
	struct journal_dump j = { .d = d, .only = only };
	int rv = journal_walk(d->disk, dir, on_event, &j, e);

	if (!rv) {
		out_begin(d, "total", only ? only : "journal", 0);
		out_uint(d, "commit_batches", j.batches);
		out_uint(d, "records", j.records);
		out_end(d);
	}
	return rv;
}

int dump_discarded(struct dump *d, const char *path, struct err *e)
{
	struct journal_record r;
	uint8_t *p;
	size_t n;
	int rv = dump_read(d, path, UINT32_MAX, &p, &n, e);

	for (size_t at = 0; !rv && at < n; at += r.total) {
		if (jr_get(&r, p + at, n - at)) {
			out_corruption(d, path, at, "the entry is truncated or fails its checksum");
			break;
		}
		if (!d->quiet)
			on_record(d, &(struct journal_walk_event){ .file = path,
								   .offset = at,
								   .shard = r.shard,
								   .type = r.type,
								   .term = r.term,
								   .index = r.index,
								   .payload = r.payload,
								   .len = r.len });
	}
	free(p);
	return rv;
}
