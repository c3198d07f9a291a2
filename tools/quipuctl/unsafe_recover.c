/* unsafe-recover: survivors go on where a majority was lost for good (consensus/replica/unsafe_recovery.h,
 * docs/decisions/0019).  The servers are stopped; the folders are this machine's.
 *
 *   1  `recovered` in every folder says what is to be done
 *   2  node.meta of every folder has the new epoch: who was given up is not heard
 *   3  replicas that give way are marked, those that are taken get their configuration
 *   4  `recovered` says that it is done
 *
 * Each step is durable in all folders before the next.  A run that was broken off before
 * step 1 is over has changed nothing; later, the same command goes on by what the files
 * say.  No server starts on a folder in between. */
#include "base/alloc.h"
#include "base/conf.h"
#include "consensus/cluster/node_table.h"
#include "consensus/replica/unsafe_recovery.h"
#include "consensus/replica/restore.h"
#include "tools/quipuctl/commands.h"
#include "tools/quipuctl/journal_sync.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include <uv.h>

#define TEXT_MAX 1024

struct folder {
	char *path;
	struct disk *disk;
	struct journal *journal;
	struct nodemeta meta;
	struct replicameta replicas;
	struct recovered rec;
	struct members table;
	struct recover_replica *shard; /* meta.shards of them */
};

struct run {
	struct ctl *c;
	struct conf conf;
	uv_loop_t loop;
	struct folder f[CTL_NODES_MAX];
	unsigned n;
	uint64_t here, dead;
	bool resumes;
	uint32_t epoch, shards, lost;
	int *taker;	/* per shard: the folder that is taken; -1: a majority is here */
	uint64_t *term; /* per shard: the highest that is known */
	int failed;
	struct err err;
};

/* ---- small ------------------------------------------------------------------------- */

/* "2,3" */
static const char *ids(uint64_t bits, char out[256])
{
	unsigned id;

	out[0] = 0;
	for (id = 1; id < NET_NODE_MAX; id++)
		if (bits >> id & 1)
			snprintf(out + strlen(out), 256 - strlen(out), "%s%u", *out ? "," : "", id);
	return out;
}

static int read_dead(const char *s, uint64_t *dead)
{
	char *copy = xstrdup(s ? s : ""), *save = NULL, *p;
	uint64_t id;
	int rv = 0;

	*dead = 0;
	for (p = strtok_r(copy, ",", &save); p && !rv; p = strtok_r(NULL, ",", &save)) {
		if (ctl_number("--dead", p, 1, NET_NODE_MAX - 1, &id))
			*dead |= 1ull << id;
		else
			rv = CTL_USAGE;
	}
	free(copy);
	if (!rv && !*dead)
		rv = cli_usage_error("unsafe-recover needs --dead N,N: the nodes that are lost "
				     "for good");
	return rv;
}

static void on_fatal(void *arg, const struct err *e)
{
	struct run *r = arg;

	if (!r->failed)
		r->err = *e;
	r->failed = e->code;
}

/* ---- the folders --------------------------------------------------------------------- */

static int open_journal(struct run *r, struct folder *f, struct err *e)
{
	struct journal_config jc = { .node_id = f->meta.node_id,
				     .file_size = r->conf.journal.file_size,
				     .max_bytes = r->conf.journal.max,
				     .queue_bytes = r->conf.journal.queue };

	memcpy(jc.cluster_id, f->meta.cluster_id, 16);
	return journal_open(&f->journal, f->disk, &clock_real, &jc, on_fatal, r, e);
}

static int whose(struct run *r, struct folder *f, struct err *e)
{
	uint64_t id;
	uint8_t cluster[16];
	int rv = nodemeta_read(f->disk, &f->meta, e);

	if (rv)
		return rv;
	id = f->meta.node_id;
	conf_cluster_id(&r->conf, cluster);
	if (memcmp(cluster, f->meta.cluster_id, 16))
		return err_set(e, ERR_CONFIG,
			       "it is of another cluster than \"%s\"; "
			       "--config FILE says which",
			       r->conf.node.cluster);
	if (id < 1 || id >= NET_NODE_MAX || r->here >> id & 1)
		return err_set(e, ERR_INVALID, "node %" PRIu64 " is given twice", id);
	if (r->dead >> id & 1)
		return err_set(e, ERR_INVALID,
			       "it is the folder of node %" PRIu64 ", which --dead says is lost",
			       id);
	if (!f->meta.shards || f->meta.shards > JOURNAL_SHARDS_MAX)
		return err_set(e, ERR_INVALID,
			       "it does not know how many shards the "
			       "cluster has: a server of this version has not begun on "
			       "it");
	if (r->shards && r->shards != f->meta.shards)
		return err_set(e, ERR_INVALID, "it has %u shards, another folder %u",
			       f->meta.shards, r->shards);
	r->shards = f->meta.shards;
	r->here |= 1ull << id;
	return 0;
}

static int open_folder(struct run *r, struct folder *f, struct err *e)
{
	struct stat st;
	bool data = false;
	int rv;

	if (stat(f->path, &st) || !S_ISDIR(st.st_mode))
		return err_set(e, ERR_INVALID, "there is no such folder");
	rv = disk_uv_open(&f->disk, &r->loop, f->path, e);
	if (!rv)
		rv = nodemeta_data(f->disk, &data, e);
	if (!rv && !data)
		return err_set(e, ERR_INVALID, "it is no node's data folder");
	if (!rv)
		rv = whose(r, f, e); /* a folder twice is no running server */
	if (!rv) {
		rv = f->disk->ops->lock(f->disk, "lock", e);
		if (rv == ERR_LOCKED)
			return err_wrap(e, "stop the server first");
	}
	if (rv)
		return rv;
	f->replicas.node_id = f->rec.node_id = f->meta.node_id;
	memcpy(f->replicas.cluster_id, f->meta.cluster_id, 16);
	memcpy(f->rec.cluster_id, f->meta.cluster_id, 16);
	rv = replicameta_open(f->disk, &f->replicas, e);
	if (!rv)
		rv = recovered_open(f->disk, &f->rec, e);
	if (!rv)
		rv = members_load(&f->table, f->disk, f->meta.cluster_id, e);
	return rv ? rv : open_journal(r, f, e);
}

static int look(struct run *r, struct folder *f, struct err *e)
{
	struct recover_env env = {
		.disk = f->disk,
		.kv = &kv_lmdb,
		.journal = f->journal,
		.store = { .segment_bytes = r->conf.store.segment_size,
			   .dirty_max_bytes = r->conf.store.dirty_max,
			   .tail_cache_bytes = r->conf.store.tail_cache,
			   .row_cache_max = (uint32_t)r->conf.store.row_cache },
		.meta = &f->meta,
		.replicas = &f->replicas,
	};
	uint32_t i;
	int rv = 0;

	f->shard = xcalloc(r->shards, sizeof *f->shard);
	for (i = 0; i < r->shards && !rv; i++) {
		rv = recover_look(&env, i, &f->shard[i], e);
		if (f->shard[i].term > r->term[i])
			r->term[i] = f->shard[i].term;
		if (f->shard[i].last_term > r->term[i])
			r->term[i] = f->shard[i].last_term;
	}
	return rv;
}

/* ---- what is to be done ---------------------------------------------------------------- */

/* A run before this one had written in every folder what is to be done. */
static int resume(struct run *r, struct err *e)
{
	const struct recovered *first = NULL;
	char a[256], b[256];
	unsigned i, same = 0;

	for (i = 0; i < r->n; i++)
		if (r->f[i].rec.phase == RECOVERED_BEGUN)
			first = &r->f[i].rec;
	if (!first)
		return 0;
	if (first->survivors != r->here)
		return err_set(e, ERR_INVALID,
			       "a recovery has begun on these folders that "
			       "is of the survivors %s, and the folders of %s are given: "
			       "give those of all of them",
			       ids(first->survivors, a), ids(r->here, b));
	for (i = 0; i < r->n; i++)
		same += r->f[i].rec.phase != RECOVERED_NONE && r->f[i].rec.epoch == first->epoch;
	if (same < r->n)
		return 0; /* not in all of them: nothing has been done, it begins anew */
	if (first->dead != r->dead)
		return err_set(e, ERR_INVALID,
			       "a recovery has begun on these folders that "
			       "gives up nodes %s: end that one first",
			       ids(first->dead, a));
	r->resumes = true;
	r->epoch = first->epoch;
	return 0;
}

/* Nobody may be left out: who is neither here nor dead would go on by the old history. */
static int check_nodes(struct run *r, struct err *e)
{
	uint64_t known = r->here, known_here = r->here;
	unsigned i, k;
	uint32_t s;
	char a[256];

	for (i = 0; i < r->n; i++) {
		const struct folder *f = &r->f[i];

		known |= f->meta.founders;
		for (k = 1; k < NET_NODE_MAX; k++) {
			if (f->table.m[k].state == PLACE_NONE)
				continue;
			known |= 1ull << k;
			if (f->table.m[k].state != PLACE_GONE)
				known_here |= 1ull << k;
		}
		if (!f->table.epoch)
			known_here |= f->meta.founders;
		for (s = 0; s < r->shards; s++)
			for (k = 0; k < f->shard[s].conf.n; k++) {
				known |= 1ull << f->shard[s].conf.members[k].id;
				known_here |= 1ull << f->shard[s].conf.members[k].id;
			}
	}
	if (r->dead & ~known)
		return err_set(e, ERR_INVALID, "--dead: no node %s is known here",
			       ids(r->dead & ~known, a));
	if (known_here & ~r->dead & ~r->here)
		return err_set(e, ERR_INVALID,
			       "node %s is neither named dead nor given with "
			       "--data. If it lives: give its folder too, or, where that is on "
			       "another machine, name it dead, and let it join with an empty "
			       "one afterwards",
			       ids(known_here & ~r->dead & ~r->here, a));
	return 0;
}

/* Of the folders given, whose replica of the shard has the longest log; -1: none. */
static int longest(const struct run *r, uint32_t s)
{
	int best = -1;
	unsigned i;

	for (i = 0; i < r->n; i++) {
		const struct recover_replica *x = &r->f[i].shard[s];

		if (x->here && !x->why[0] &&
		    (best < 0 || recover_compare(x, &r->f[best].shard[s]) > 0))
			best = (int)i;
	}
	return best;
}

static int cannot_take(const struct run *r, unsigned i, uint32_t s, struct err *e)
{
	return err_set(e, ERR_FAULTY,
		       "shard %u: the replica of node %" PRIu64 " cannot be "
		       "taken: %s%s",
		       s, r->f[i].meta.node_id, r->f[i].shard[s].why,
		       r->n > 1 ? ". To go on without it, name that node dead and leave its "
				  "folder out" :
				  "");
}

static int choose(struct run *r, uint32_t s, struct err *e)
{
	const struct group_conf *c;
	unsigned i, voters = 0, alive = 0;
	int best = longest(r, s);

	r->taker[s] = -1;
	if (best < 0) {
		for (i = 0; i < r->n; i++)
			if (r->f[i].shard[s].here)
				return cannot_take(r, i, s, e);
		return err_set(e, ERR_NOT_FOUND,
			       "shard %u has no replica in the folders "
			       "given: what was in it is lost with the dead nodes, and only "
			       "a backup has it (quipuctl restore)",
			       s);
	}
	c = &r->f[best].shard[s].conf;
	for (i = 0; i < c->n; i++) {
		voters += c->members[i].voter;
		alive += c->members[i].voter && !(r->dead >> c->members[i].id & 1);
	}
	if (2 * alive > voters)
		return 0; /* its majority is here, and goes on */
	/* One that cannot be read may have what the others lack. */
	for (i = 0; i < r->n; i++)
		if (r->f[i].shard[s].here && r->f[i].shard[s].unsure)
			return cannot_take(r, i, s, e);
	r->taker[s] = best;
	r->lost++;
	return 0;
}

static int plan(struct run *r, struct err *e)
{
	uint32_t s;
	char a[256];
	int rv = check_nodes(r, e);

	for (s = 0; s < r->shards && !rv; s++)
		rv = choose(r, s, e);
	if (!rv && !r->lost)
		rv = err_set(e, ERR_INVALID,
			     "no shard has lost its majority with node %s: "
			     "there is nothing to do; start the servers",
			     ids(r->dead, a));
	return rv;
}

/* The same in all folders, and not that of a run that was broken off. */
static void choose_epoch(struct run *r)
{
	uint64_t old = 1;
	uint8_t salt[16];
	unsigned i;

	for (i = 0; i < r->n; i++) {
		if (r->f[i].meta.history_epoch > old)
			old = r->f[i].meta.history_epoch;
		if (r->f[i].rec.epoch > old)
			old = r->f[i].rec.epoch;
	}
	rand_fill(&rand_real, salt, sizeof salt);
	r->epoch = restore_epoch((uint32_t)old, salt, sizeof salt);
}

static void tell_files(struct run *r, struct folder *f)
{
	struct recovered *rec = &f->rec;
	unsigned me = (unsigned)(f - r->f);
	uint32_t s;

	rec->phase = RECOVERED_BEGUN;
	rec->epoch = r->epoch;
	rec->dead = r->dead;
	rec->survivors = r->here;
	rec->marked = 0;
	rec->time_ms = clock_wall_ms(&clock_real);
	memset(rec->takes, 0, sizeof rec->takes);
	memset(rec->yields, 0, sizeof rec->yields);
	for (s = 0; s < r->shards; s++) {
		if (r->taker[s] < 0)
			continue;
		if (r->taker[s] == (int)me)
			recovered_bit_set(rec->takes, s);
		else if (f->shard[s].here)
			recovered_bit_set(rec->yields, s);
	}
}

/* ---- doing it ---------------------------------------------------------------------------- */

static int tell_replicas(struct run *r, struct folder *f, struct err *e)
{
	bool changed = false;
	uint32_t s;

	for (s = 0; s < r->shards; s++) {
		/* Nobody is left who could give it a better one. */
		if (recovered_bit(f->rec.takes, s) && f->replicas.shard[s].damaged) {
			f->replicas.shard[s].damaged = 0;
			changed = true;
		}
		if (!recovered_bit(f->rec.yields, s) ||
		    f->replicas.shard[s].state == REPLICA_FORGOT)
			continue;
		f->replicas.shard[s].state = REPLICA_FORGOT;
		changed = true;
	}
	if (!changed)
		return 0;
	f->replicas.generation++;
	return replicameta_save(f->disk, &f->replicas, e);
}

static int take_replicas(struct run *r, struct folder *f, struct err *e)
{
	struct journal_req *reqs = xcalloc(r->shards, sizeof *reqs);
	struct entry **entries = xcalloc(r->shards, sizeof *entries);
	struct pump p = { .loop = &r->loop, .journal = f->journal, .failed = &r->failed };
	uint32_t s;
	int rv = 0;

	for (s = 0; s < r->shards && !rv; s++) {
		/* So it is already, where a run was broken off behind it. */
		if (!recovered_bit(f->rec.takes, s) || recover_alone(&f->shard[s], f->meta.node_id))
			continue;
		if (f->shard[s].why[0] || !f->shard[s].here) {
			rv = err_set(e, ERR_FAULTY, "shard %u: %s", s, f->shard[s].why);
			break;
		}
		recover_request(&f->shard[s], s, f->meta.node_id, r->term[s], &reqs[s],
				&entries[s]);
		rv = pump_submit(&p, &reqs[s]);
		if (rv)
			err_set(e, rv,
				"the journal has no room: a larger journal.max, with "
				"--config");
	}
	pump_run(&p);
	if (r->failed)
		*e = r->err;
	for (s = 0; s < r->shards; s++)
		entry_unref(entries[s]);
	free(entries);
	free(reqs);
	return r->failed ? r->failed : rv;
}

static int carry_out(struct run *r, struct err *e)
{
	unsigned i;
	int rv = 0;

	for (i = 0; i < r->n && !rv && !r->resumes; i++) {
		tell_files(r, &r->f[i]);
		rv = recovered_save(r->f[i].disk, &r->f[i].rec, e);
	}
	for (i = 0; i < r->n && !rv; i++) {
		r->f[i].meta.history_epoch = r->epoch;
		if (r->f[i].rec.phase == RECOVERED_BEGUN)
			rv = nodemeta_save(r->f[i].disk, &r->f[i].meta, e);
	}
	for (i = 0; i < r->n && !rv; i++) {
		struct folder *f = &r->f[i];

		if (f->rec.phase != RECOVERED_BEGUN)
			continue;
		rv = tell_replicas(r, f, e);
		if (!rv)
			rv = take_replicas(r, f, e);
	}
	for (i = 0; i < r->n && !rv; i++) {
		if (r->f[i].rec.phase != RECOVERED_BEGUN)
			continue;
		r->f[i].rec.phase = RECOVERED_DONE;
		rv = recovered_save(r->f[i].disk, &r->f[i].rec, e);
	}
	return rv;
}

/* ---- what it says ---------------------------------------------------------------------- */

static json_t *shard_json(const struct run *r, uint32_t s)
{
	const struct recover_replica *x;
	json_t *replicas = json_array(), *members = json_array();
	int t = r->taker[s] < 0 ? longest(r, s) : r->taker[s];
	unsigned i;

	for (i = 0; i < r->n; i++) {
		x = &r->f[i].shard[s];
		if (x->here)
			json_array_append_new(replicas,
					      json_pack("{s:I,s:I,s:I,s:I,s:s}", "node",
							(json_int_t)r->f[i].meta.node_id, "last",
							(json_int_t)x->last_index, "term",
							(json_int_t)x->last_term, "applied",
							(json_int_t)x->applied, "why", x->why));
	}
	for (i = 0; t >= 0 && i < r->f[t].shard[s].conf.n; i++) {
		const struct group_member *m = &r->f[t].shard[s].conf.members[i];

		json_array_append_new(members,
				      json_pack("{s:I,s:b,s:b}", "node", (json_int_t)m->id, "voter",
						m->voter, "dead", (int)(r->dead >> m->id & 1)));
	}
	return json_pack("{s:I,s:o,s:o,s:I}", "shard", (json_int_t)s, "replicas", replicas,
			 "members", members, "taken",
			 (json_int_t)(r->taker[s] < 0 ? 0 : r->f[r->taker[s]].meta.node_id));
}

static void print_shard(const struct run *r, uint32_t s)
{
	const struct recover_replica *x;
	int t = r->taker[s];
	unsigned i;

	if (t < 0) {
		printf("shard %u: has its majority, stays as it is\n", s);
		return;
	}
	x = &r->f[t].shard[s];
	printf("shard %u: node %" PRIu64 " goes on alone from index %" PRIu64 " of term %" PRIu64
	       " (applied %" PRIu64 "); members were",
	       s, r->f[t].meta.node_id, x->last_index, x->last_term, x->applied);
	for (i = 0; i < x->conf.n; i++)
		printf(" %" PRIu64 "%s%s", x->conf.members[i].id,
		       x->conf.members[i].voter ? "" : " (standby)",
		       r->dead >> x->conf.members[i].id & 1 ? " (dead)" : "");
	for (i = 0; i < r->n; i++)
		if ((int)i != t && r->f[i].shard[s].here)
			printf("; node %" PRIu64 " gives way with %" PRIu64 " of term %" PRIu64,
			       r->f[i].meta.node_id, r->f[i].shard[s].last_index,
			       r->f[i].shard[s].last_term);
	putchar('\n');
}

static void print_plan(const struct run *r)
{
	char a[256];
	uint32_t s;

	if (r->resumes) {
		puts("a recovery has begun here and goes on where it was broken off");
		return;
	}
	for (s = 0; s < r->shards; s++)
		print_shard(r, s);
	printf("\n%u of %u shards have lost their majority with node %s.\n"
	       "What these dead nodes alone had acknowledged is lost. How much that is, nobody "
	       "can know.\nWhat is in the logs here and was never acknowledged becomes true.\n"
	       "No node that is named dead may ever start again with its old disk.\n",
	       r->lost, r->shards, ids(r->dead, a));
}

/* 1: yes; 0: no more than a dry run; else the exit status and a message. */
static bool confirmed(struct run *r, struct err *e)
{
	char want[TEXT_MAX], got[TEXT_MAX] = "", a[256];

	snprintf(want, sizeof want, "cluster %s loses nodes %s", r->conf.node.cluster,
		 ids(r->dead, a));
	if (r->c->confirm) {
		snprintf(got, sizeof got, "%s", r->c->confirm);
	} else if (!r->c->dry_run && !r->c->json && isatty(STDIN_FILENO)) {
		printf("\nTo do it, type: %s\n> ", want);
		fflush(stdout);
		if (!fgets(got, sizeof got, stdin))
			got[0] = 0;
		got[strcspn(got, "\n")] = 0;
	} else {
		if (!r->c->json)
			printf("\nNothing was changed. To do it: --confirm \"%s\"\n", want);
		return false;
	}
	if (strcmp(got, want))
		err_set(e, ERR_INVALID, "nothing was changed: to confirm, say exactly \"%s\"",
			want);
	else if (!r->c->dry_run)
		return true;
	return false;
}

static int work(struct run *r, bool *done, struct err *e)
{
	unsigned i;
	int rv = 0;

	for (i = 0; i < r->n && !rv; i++) {
		rv = open_folder(r, &r->f[i], e);
		if (rv)
			err_wrap(e, "data folder %s", r->f[i].path);
	}
	if (rv)
		return rv;
	r->taker = xcalloc(r->shards, sizeof *r->taker);
	r->term = xcalloc(r->shards, sizeof *r->term);
	for (i = 0; i < r->n && !rv; i++)
		rv = look(r, &r->f[i], e);
	if (!rv)
		rv = resume(r, e);
	if (!rv && !r->resumes)
		rv = plan(r, e);
	if (rv)
		return rv;
	if (!r->resumes)
		choose_epoch(r);
	if (!r->c->json)
		print_plan(r);
	e->code = 0;
	*done = confirmed(r, e);
	if (e->code || !*done)
		return e->code;
	return carry_out(r, e);
}

static void finish(struct run *r)
{
	unsigned i;

	for (i = 0; i < r->n; i++) {
		if (r->f[i].journal)
			journal_close(r->f[i].journal);
		if (r->f[i].disk)
			disk_uv_close(r->f[i].disk);
	}
	uv_run(&r->loop, UV_RUN_DEFAULT);
	uv_loop_close(&r->loop);
}

static int report(struct run *r, bool done)
{
	json_t *list = json_array();
	char a[256];
	uint32_t s;

	if (r->c->json) {
		for (s = 0; s < r->shards && !r->resumes; s++)
			json_array_append_new(list, shard_json(r, s));
		return ctl_print(json_pack("{s:b,s:b,s:s,s:s,s:I,s:o}", "ok", 1, "done", (int)done,
					   "cluster", r->conf.node.cluster, "dead", ids(r->dead, a),
					   "epoch", (json_int_t)(done ? r->epoch : 0), "shard",
					   list));
	}
	json_decref(list);
	if (done)
		printf("done: history epoch %u. Start the server; then `quipuctl node add` or "
		       "`node replace` for new nodes, and\n`quipuctl unsafe-recover noted` when "
		       "whoever has to know of the loss does\n",
		       r->epoch);
	return CTL_OK;
}

int ctl_unsafe_recover(struct ctl *c)
{
	struct run *r;
	struct err e = { 0 };
	bool done = false;
	unsigned i;
	char *slash;
	int rv;

	r = xcalloc(1, sizeof *r);
	r->c = c;
	rv = read_dead(c->dead, &r->dead);
	if (rv) {
		free(r);
		return rv;
	}
	rv = conf_load(&r->conf, c->config, &e);
	if (!rv) {
		uv_loop_init(&r->loop);
		for (i = 0; i < c->n_sockets; i++) {
			r->f[i].path = xstrdup(c->sockets[i]);
			slash = strrchr(r->f[i].path, '/');
			if (slash)
				*slash = 0;
		}
		r->n = c->n_sockets;
		rv = work(r, &done, &e);
		finish(r);
	}
	rv = rv ? ctl_fail(c, ERR_INVALID, "", &e) : report(r, done);
	for (i = 0; i < r->n; i++) {
		free(r->f[i].shard);
		free(r->f[i].path);
	}
	free(r->taker);
	free(r->term);
	free(r);
	return rv;
}

int ctl_unsafe_recover_acknowledge(struct ctl *c)
{
	return ctl_done(c, ctl_request("recovered-noted"),
			"acknowledged the unsafe recovery and cleared its warning");
}
