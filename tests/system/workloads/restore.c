/* The operator takes a backup, and later restores the whole cluster from it. No user does anything
 * about that, and the other workloads' checks must hold as if nothing had been lost. */
#include "consensus/cluster/feature.h"
#include "consensus/node_info.h"
#include "consensus/recovery/restore.h"
#include "consensus/replica/checkpoint.h"
#include "consensus/runtime/node_core.h"
#include "log/meta/node_meta.h"
#include "services/account/account_fsm.h"
#include "services/auth/rows.h"
#include "services/contact/contact_fsm.h"
#include "tests/lib/kv_mem.h"
#include "tests/system/world.h"

#include <stdlib.h>
#include <string.h>

#define SHARDS 4       /* the most that a workload configures */
#define FILES_MAX 1024 /* per shard */
#define RESTORES_MAX 2
#define BACKUP_TIMEOUT_US (5 * SECONDS)
#define REQUEST_LIFETIME_US (2 * SECONDS)

static struct {
	uint64_t started_us, started_ms;
	uint32_t epoch, feature_level;
	struct shard_backup {
		struct buf manifest, files[FILES_MAX];
	} shards[SHARDS];
} backup;

static uint64_t irreplaceable_us; /* of the latest request that no device would repeat */
static uint32_t witnesses; /* devices that belonged to an account during the latest restore */
static uint32_t informed;  /* devices that have reported it */
/* The number under which each device has last learned of its removal, or 0. */
static uint32_t removed_number[WORLD_DEVICES_MAX];
static bool settled_unaware[MESSAGES_MAX + 1]; /* before its sender had noticed a restore */
static uint32_t lost_accounts;		       /* users whose registration a restore has lost */
static uint32_t lost_before_backup;	       /* those whose account had not returned by then */
static uint32_t erased_before_backup;	       /* users */
/* What the first user, who never registers again, has last set. */
static enum choice { UNKNOWN, OFF, ON } presence, lock;
static const struct device *presence_setter; /* no other device need have that setting */

/* ---- Backups ----------------------------------------------------------------------------- */

struct source {
	uint32_t shard;
	struct sim_node *sn;
	unsigned generation;
	uint64_t index;
};

static bool find_leader(void *arg)
{
	struct source *s = arg;
	struct node_shard_info info;

	for (unsigned i = 1; i <= world.config.nodes; i++) {
		s->sn = &world.cluster.nodes[i];
		if (!s->sn->node || !node_ready(s->sn->node))
			continue;
		node_shard_info(s->sn->node, s->shard, &info);
		s->generation = s->sn->generation;
		s->index = info.raft.applied_index;
		if (info.raft.leader == i)
			return true;
	}
	return false;
}

/* Returns the state of the leader that has the account, or NULL. */
static struct fsm *shard_of(uint64_t account)
{
	for (uint32_t shard = 0; shard < world.config.node.shards; shard++) {
		struct source s = { .shard = shard };

		if (find_leader(&s) &&
		    account_get_row(shard_fsm(node_shard(s.sn->node, shard)), account))
			return shard_fsm(node_shard(s.sn->node, shard));
	}
	return NULL;
}

static bool is_erased(uint64_t account)
{
	return shard_of(account) && !account_exists(shard_of(account), account);
}

static bool has_checkpoint(void *arg)
{
	const struct source *s = arg;

	return s->sn->generation == s->generation && !node_checkpoint_running(s->sn->node) &&
	       node_shard(s->sn->node, s->shard)->durable_index >= s->index;
}

static int read_file(struct disk *disk, const char *path, uint64_t size, struct buf *out)
{
	struct disk_file *f;
	struct err e;
	size_t n;
	int rv = disk->ops->open(disk, path, DISK_READ, &f, &e);

	if (rv)
		return rv;
	rv = disk->ops->pread(f, buf_extend(out, size), size, 0, &n, &e);
	disk->ops->close(f);
	return rv;
}

static bool copy_checkpoint(const struct source *s, struct shard_backup *out)
{
	uint32_t generation = journal_shard(node_journal(s->sn->node), s->shard)->generation;
	struct snap_manifest m;
	char path[128];
	struct err e;
	int rv = snap_export(shard_store(node_shard(s->sn->node, s->shard)), &m, &e);

	if (rv)
		return false;
	AN(snap_files(&m) <= FILES_MAX);
	for (uint32_t i = 0; !rv && i < snap_files(&m); i++) {
		buf_clear(&out->files[i]);
		snap_file_path(&m, i, generation ? generation : 1, path, sizeof path);
		if (snap_file_bytes(&m, i))
			rv = read_file(s->sn->disk, path, snap_file_bytes(&m, i), &out->files[i]);
	}
	buf_clear(&out->manifest);
	snap_encode(&m, &out->manifest);
	snap_release(&m);
	return !rv && !s->sn->frozen;
}

/* Like a real backup, it has each shard as of a different time. */
static bool take_backup(void)
{
	uint32_t first = (uint32_t)random_below(world.config.node.shards);

	AN(world.config.node.shards <= SHARDS);
	backup.started_us = now_us();
	lost_before_backup = 0;
	FOR_USERS(u) {
		if (u->erased && is_erased(u->id))
			erased_before_backup |= BIT(u);
		if (u->unknown_to_server)
			lost_before_backup |= BIT(u);
	}
	backup.started_ms = clock_wall_ms(&world.cluster.sim.clock);
	for (uint32_t i = 0; i < world.config.node.shards; i++) {
		struct source s = { .shard = (first + i) % world.config.node.shards };

		if (!task_until(find_leader, &s, BACKUP_TIMEOUT_US))
			return false;
		checkpoint_request(node_shard(s.sn->node, s.shard), s.index);
		if (!task_until(has_checkpoint, &s, BACKUP_TIMEOUT_US) ||
		    !copy_checkpoint(&s, &backup.shards[s.shard]))
			return false;
		backup.epoch = node_epoch(s.sn->node);
		backup.feature_level = feature_level(s.sn->node);
	}
	trace("backup taken");
	return true;
}

/* ---- Restores, in the steps of consensus/recovery/restore.h ------------------------------ */

static void write_file(struct disk *disk, const char *path, const struct buf *content)
{
	const struct iovec iov = { content->data, content->len };
	struct disk_file *f;
	struct err e;

	AZ(disk->ops->open(disk, path, DISK_WRITE | DISK_CREATE, &f, &e));
	AZ(disk->ops->pwritev(f, &iov, 1, 0, &e));
	disk->ops->close(f);
}

static void install_shard(struct disk *disk, const struct restore_config *config,
			  const struct shard_backup *from, struct journal_req requests[2])
{
	struct snap_manifest m;
	char path[128];
	struct err e;

	AZ(snap_decode(&m, from->manifest.data, from->manifest.len, &e));
	AZ(snap_dir_create(disk, m.shard, RESTORE_GENERATION, &e));
	for (uint32_t i = 0; i < snap_files(&m); i++) {
		snap_file_path(&m, i, RESTORE_GENERATION, path, sizeof path);
		if (!i)
			snprintf(strrchr(path, '/'), 32, "/" RESTORE_ROWS);
		if (from->files[i].len)
			write_file(disk, path, &from->files[i]);
	}
	if (restore_shard(disk, &kv_mem, NULL, config, &m, &e))
		WRONG(e.msg);
	restore_requests(&m, &requests[0], &requests[1]);
	snap_release(&m);
}

static void on_journal_failure(void *arg, const struct err *e)
{
	(void)arg;
	WRONG(e->msg);
}

static void on_written(struct journal_req *request)
{
	--*(unsigned *)request->arg;
}

static void write_journal(struct disk *disk, unsigned node, struct journal_req *requests,
			  unsigned n)
{
	struct journal_config config = world.config.node.journal;
	struct clock *clock = &world.cluster.sim.clock;
	unsigned waiting = n;
	struct journal *j;
	struct err e;

	config.node_id = node;
	AZ(journal_open(&j, disk, clock, &config, on_journal_failure, NULL, &e));
	for (unsigned i = 0; i < n; i++) {
		requests[i].cb = on_written;
		requests[i].arg = &waiting;
		AZ(journal_submit(j, &requests[i]));
	}
	do {
		journal_flush(j);
		task_sleep(MS);
	} while (journal_tick(j, clock_us(clock)) != UINT64_MAX || waiting || !journal_idle(j));
	journal_close(j);
}

static struct disk_sim *restore_disk(unsigned node, uint32_t epoch)
{
	const struct node_config *c = &world.cluster.cfg.node;
	const struct restore_config config = { .bootstrap_nodes = c->bootstrap_nodes,
					       .n_bootstrap_nodes = c->n_bootstrap_nodes,
					       .epoch = epoch,
					       .backup_epoch = backup.epoch,
					       .backup_ms = backup.started_ms };
	struct nodemeta meta = { .node_id = node,
				 .feature_level = backup.feature_level,
				 .cluster_epoch = epoch,
				 .bootstrap_nodes = (2u << world.config.nodes) - 2,
				 .shards = c->shards };
	struct disk_sim *ds = disk_sim_new(&world.cluster.sim, (int)node, random_below(UINT64_MAX),
					   &world.config.disk);
	struct disk *disk = disk_sim_start(ds);
	struct journal_req requests[2 * SHARDS];
	struct err e;

	AZ(disk->ops->mkdir(disk, "shards", &e));
	for (uint32_t i = 0; i < c->shards; i++)
		install_shard(disk, &config, &backup.shards[i], &requests[2 * i]);
	AZ(disk->ops->fsync_dir(disk, "shards", &e));
	write_journal(disk, node, requests, 2 * c->shards);
	memcpy(meta.cluster_id, c->cluster_id, sizeof meta.cluster_id);
	rand_fill(&world.rand, meta.disk_id, sizeof meta.disk_id);
	AZ(nodemeta_save(disk, &meta, &e));
	disk_sim_kill(ds);
	return ds;
}

/* ---- The workload ------------------------------------------------------------------------ */

/* See "What a restore loses" in docs/operations/backup.md. */
static void on_request(struct device *d, const struct http_sim_request *request)
{
	(void)d;
	if (strcmp(request->method, "GET") && strstr(request->target, "/v1/media"))
		irreplaceable_us = now_us();
}

/* Restored nodes have only their clocks to agree on the time, which ends the hold of a group. */
static bool most_clocks_are_right(void)
{
	unsigned wrong = 0;

	for (unsigned i = 1; i <= world.config.nodes; i++)
		wrong += world.cluster.nodes[i].wall_off_ms || world.cluster.nodes[i].wall_leap_ms;
	return 2 * wrong < world.config.nodes;
}

/* A device that misses a whole epoch rightly raises an alarm at a message from that epoch. */
static bool may_restore(void)
{
	FOR_DEVICES(d)
		if (device_is_active(d) && witnesses & ~informed & BIT(d))
			return false;
	FOR_USERS(u)
		if ((u->erased && !(erased_before_backup & BIT(u))) || u->reregistering || !u->id)
			return false;
	return most_clocks_are_right() &&
	       irreplaceable_us + REQUEST_LIFETIME_US < backup.started_us;
}

static bool backup_has_account(const struct user *u)
{
	FOR_DEVICES(d)
		if (d->user == u && d->joined_us && d->joined_us < backup.started_us)
			return !(lost_before_backup & BIT(u));
	return false;
}

static void lose_registration(struct user *u)
{
	count("registrations lost by a restore");
	lost_accounts |= BIT(u);
	u->unknown_to_server = !backup_has_account(u);
}

/* The disks of the old cluster stay allocated, because pending events refer to them. */
static void replace_cluster(struct disk_sim **disks)
{
	trace("the cluster is restored");
	count("restores");
	world.n_restores++;
	world.restored_ms = clock_wall_ms(&world.cluster.sim.clock);
	for (unsigned i = 1; i <= world.config.nodes; i++) {
		if (sim_cluster_is_up(&world.cluster, i))
			sim_cluster_crash(&world.cluster, i, SIM_CRASH_POWER);
		world.cluster.nodes[i].disk_sim = disks[i];
	}
	witnesses = informed = 0;
	FOR_DEVICES(d) {
		if (!device_is_active(d))
			continue;
		witnesses |= BIT(d);
		if (d == d->user->primary &&
		    (d->joined_us > backup.started_us || lost_before_backup & BIT(d->user)))
			lose_registration(d->user);
	}
	CALL_WORKLOADS(on_restore, backup.started_us);
	FOR_MESSAGES(m) {
		if (m->queued_us > backup.started_us && m->delivery >= QUIPU_DELIVERY_SENT)
			count("messages lost by a restore");
		m->predates_restore = true;
		m->pending_at_restore |= m->delivery == QUIPU_DELIVERY_PENDING;
	}
}

static void change_account(void)
{
	struct device *d = random_device(world.users), *primary = world.users[0].primary;
	bool on = one_in(2);
	static bool failed; /* the request may still take effect at any time */

	if (d && !failed) {
		failed = AWAIT(d, quipu_set_setting, QUIPU_SETTING_PRESENCE, on);
		presence_setter = d;
		presence = failed ? UNKNOWN : on ? ON : OFF;
	}
	/* Hashing a PIN takes real time. */
	if (lock != ON && one_in(4) && !AWAIT(primary, quipu_set_registration_lock, "123456"))
		lock = ON;
}

static void step(void)
{
	struct disk_sim *disks[SIM_NODES_MAX + 1];
	uint32_t epoch;

	if (world.n_restores == RESTORES_MAX || !take_backup())
		return;
	change_account();
	task_sleep(random_below(15 * SECONDS));
	epoch = restore_epoch(backup.epoch, clock_wall_ms(&world.cluster.sim.clock));
	for (unsigned i = 1; i <= world.config.nodes; i++)
		disks[i] = restore_disk(i, epoch);
	if (may_restore())
		replace_cluster(disks);
}

static void on_event(struct device *d, const struct quipu_event *event)
{
	if (event->type == QUIPU_EVENT_STATE && event->state == QUIPU_STATE_STOPPED &&
	    !strcmp(event->error->name, "device-removed"))
		removed_number[d->index] = quipu_account(d->q)->device;
	if (event->type == QUIPU_EVENT_SETTLED && witnesses & ~informed & BIT(d) &&
	    message_of(event->message))
		settled_unaware[message_of(event->message)->number] = true;
	if (event->type != QUIPU_EVENT_SECURITY || strcmp(event->error->name, "server-restored"))
		return;
	if (!world.n_restores && !d->deceived)
		violation("%s reports a restore that has not happened", d->name);
	informed |= BIT(d);
	if (d == d->user->primary)
		d->user->unknown_to_server = false;
}

static void on_sessions(struct device *d, const struct sessions_event *ev)
{
	FOR_MESSAGES(m)
		if (ev->type == SESSIONS_EV_ANSWER_UNREADABLE && m->predates_restore &&
		    m->from->user->id == ev->account)
			m->on[d->index].announced_undecryptable = true;
}

/* A sender that has never seen the new identity of an account uses the restored one. It reports
 * the message as unconfirmed as soon as it sees the new one. */
static bool went_to_former_identity(const struct message *m)
{
	struct sessions_peer_info known, current;

	if (!m->to || !(lost_accounts & BIT(m->to)) || !m->to->lost_device ||
	    !device_is_up(m->to->primary) || !device_is_up(m->from))
		return false;
	runtime_read_keys(m->from->q, m->to->id, &known);
	runtime_read_keys(m->to->primary->q, m->to->id, &current);
	return !strcmp(m->problem, "unconfirmed") ||
	       memcmp(known.fingerprint, current.fingerprint, sizeof known.fingerprint);
}

/* A sender that has never seen a lost device leaves it out. The message then arrives in the history
 * that another device sends, which causes no event. */
static void before_check(struct message *m)
{
	if (went_to_former_identity(m))
		message_exempt(m, devices_of(m->to), "a restore has lost the identity");
	FOR_DEVICES(d) {
		struct sighting *s = &m->on[d->index];

		/* A message that its sender has taken back is not sent again. */
		if (m->withdrawn && m->predates_restore && !s->rows && !s->event_us)
			m->must_reach &= ~BIT(d);
		if (world.n_restores && s->rows && !s->event_us && m->must_reach & BIT(d) &&
		    __builtin_popcount(devices_of(d->user)) + d->user->lost_device > 1) {
			count("messages that another device supplied");
			s->event_us = now_us();
		}
	}
}

static bool server_accepts(uint64_t account, uint32_t device)
{
	return shard_of(account) && account_device_epoch(shard_of(account), account, device);
}

/* A registration can get the number of a lost device, with another epoch. */
static bool is_reassigned(const struct user *u, uint32_t number)
{
	return device_is_up(u->primary) && quipu_account(u->primary->q)->device == number;
}

static void check_account(void)
{
	const uint64_t id = world.users[0].id;
	struct fsm *m = shard_of(id);
	const struct auth_row *row;
	uint32_t settings;
	uint64_t seen_ms;

	expect(m, "the first user's shard has no leader");
	if (!m)
		return;
	contact_lookup(m, id, 0, &settings, &seen_ms);
	expect(presence != (settings & SETTING_HIDE_PRESENCE ? ON : OFF) ||
		       presence_setter->retired,
	       "a restore has undone a privacy setting");
	row = row_get_id(m->store, T_REGISTRATION, id, NULL);
	expect(lock != ON || !prim_is_zero(row->pin_hash, sizeof row->pin_hash),
	       "a restore has removed a registration lock");
}

static void check_returned(void)
{
	FOR_USERS(u)
		expect(!u->unknown_to_server, "the account of %s has not returned",
		       u->primary->name);
}

static void check_numbers(void)
{
	if (!world.n_restores)
		return;
	FOR_USERS(u) {
		const char *number = u->number;
		uint64_t found;

		if (!u->erased && !u->scripted &&
		    !AWAIT(world.users[0].primary, quipu_find, &number, 1, &found) &&
		    found != u->id)
			violation("the number of %s has not returned", u->primary->name);
	}
}

static void check(void)
{
	check_account();
	check_returned();
	FOR_DEVICES(d) {
		expect(!device_is_active(d) || !(witnesses & ~informed & BIT(d)),
		       "%s has not told its user about the restore", d->name);
		expect(!removed_number[d->index] ||
			       is_reassigned(d->user, removed_number[d->index]) ||
			       !server_accepts(d->user->id, removed_number[d->index]),
		       "%s was removed, and is back", d->name);
	}
}

/* A sender that has never had the account's keys, or has not noticed the restore, cannot know that
 * the account will return. */
static bool explains(const struct message *m)
{
	return m->to && lost_accounts & BIT(m->to) &&
	       (!strcmp(m->problem, "no-keys") ||
		(settled_unaware[m->number] && !strcmp(m->problem, "unknown-recipient")));
}

const struct workload restore_workload = {
	.name = "restore",
	.percent = 15,
	.step = step,
	.pause_us = 3 * SECONDS,
	.after_checks = check_numbers,
	.explains = explains,
	.check = check,
	.before_check = before_check,
	.on_event = on_event,
	.on_sessions = on_sessions,
	.on_request = on_request,
};
