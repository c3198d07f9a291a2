/* The checks of quipuctl doctor for shards, and for the resources and settings of the nodes. */
#include "base/alloc.h"
#include "base/crypto/secret.h"
#include "base/minmax.h"
#include "base/server/conf.h"
#include "base/server/key_files.h"
#include "gateway/routing/router.h"
#include "tools/quipuctl/common/ctl.h"
#include "tools/quipuctl/monitoring/doctor.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#define DAY_S 86400
#define CERT_WARN_S (30 * DAY_S)
#define CERT_ERROR_S (7 * DAY_S)
#define BACKUP_WARN_S 60
#define BACKUP_SNAPSHOT_WARN_S (2 * DAY_S)
#define CLOCK_WARN_MS 500
#define CLOCK_ERROR_MS 30000 /* significant compared with the lifetime of a token */
#define LAG_WARN 2000	     /* entries; at most 256 are normally in flight */
#define ORIGIN_WARN_S 600    /* delay of uploads to the CDN origin */
#define LIMIT_WARN_PERCENT 80
#define PINNED_PERCENT 75    /* of journal.max */
#define REBALANCE_GRACE_S 90 /* time that leadership needs to rebalance after a start */
#define FSYNC_MIN_COUNT 500  /* with fewer samples, a single stall decides the percentile */

/* ---- Shards ------------------------------------------------------------------------------ */

static void check_leaders(struct doctor *d)
{
	struct {
		bool seen, led;
	} shard[SHARDS_MAX] = { { false, false } };
	unsigned leaderless = 0, i;
	char list[128] = "";

	FOR_EACH_REACHABLE(d, nd) {
		json_t *s;
		size_t k;

		json_array_foreach(json_object_get(nd->shards, "shards"), k, s) {
			uint64_t id = ctl_uint(s, "shard");

			if (id >= SHARDS_MAX)
				continue;
			shard[id].seen = true;
			shard[id].led |= ctl_uint(s, "leader") != 0;
		}
	}
	for (i = 0; i < SHARDS_MAX; i++) {
		size_t at = strlen(list);

		if (!shard[i].seen || shard[i].led)
			continue;
		if (leaderless++ < 8)
			snprintf(list + at, sizeof list - at, "%s%u", at ? " " : "", i);
	}
	if (leaderless)
		doctor_report(d, DOCTOR_NO_LEADER, DOCTOR_ERROR, "cluster", "%u shard%s: %s%s",
			      leaderless, leaderless == 1 ? "" : "s", list,
			      leaderless > 8 ? " ..." : "");
}

static void check_corruption(struct doctor *d, const struct doctor_membership *members)
{
	char name[24];

	FOR_EACH_REACHABLE(d, nd) {
		json_t *s;
		size_t i;

		json_array_foreach(json_object_get(nd->shards, "shards"), i, s) {
			bool diverged = json_is_true(json_object_get(s, "diverged"));

			if (json_is_true(json_object_get(s, "faulty")))
				doctor_report(d, diverged ? DOCTOR_DIVERGED : DOCTOR_FAULTY,
					      DOCTOR_ERROR, doctor_node_name(nd, name),
					      "shard %" PRIu64 ": %s", ctl_uint(s, "shard"),
					      ctl_string(s, "reason"));
		}
		json_array_foreach(json_object_get(nd->scrub, "shards"), i, s)
			if (json_is_true(json_object_get(s, "corrupt")))
				doctor_report(d, DOCTOR_SCRUB,
					      members->n_members > 1 ? DOCTOR_WARN : DOCTOR_ERROR,
					      doctor_node_name(nd, name),
					      "shard %" PRIu64 ": the last scrub found corruption",
					      ctl_uint(s, "shard"));
		s = json_object_get(nd->scrub, "node");
		if (json_is_true(json_object_get(s, "corrupt")))
			doctor_report(d, DOCTOR_SCRUB, DOCTOR_WARN, doctor_node_name(nd, name),
				      "%s%s", ctl_string(s, "reason"),
				      json_is_true(json_object_get(s, "repairing")) ?
					      "; do not stop the node until the file is repaired" :
					      "; the file has been repaired");
	}
}

static void check_replica_lag(struct doctor *d, const struct doctor_membership *members)
{
	char name[24];

	FOR_EACH_REACHABLE(d, nd) {
		uint64_t behind[NODE_ID_LIMIT] = { 0 };
		json_t *s, *v;
		size_t i, k;

		json_array_foreach(json_object_get(nd->shards, "shards"), i, s) {
			if (strcmp(ctl_string(s, "role"), "leader") != 0)
				continue;
			json_array_foreach(json_object_get(s, "voters"), k, v) {
				uint64_t id = ctl_uint(v, "id");
				uint64_t last = ctl_uint(s, "last"), at = ctl_uint(v, "match");

				if (id < NODE_ID_LIMIT && members->up[id] && last > at + LAG_WARN &&
				    last - at > behind[id])
					behind[id] = last - at;
			}
		}
		for (k = 1; k < NODE_ID_LIMIT; k++)
			if (behind[k])
				doctor_report(d, DOCTOR_LAG, DOCTOR_WARN, doctor_id_name(k, name),
					      "%" PRIu64 " entries behind node %" PRIu64, behind[k],
					      ctl_uint(nd->status, "id"));
	}
}

static void check_leader_balance(struct doctor *d, const struct doctor_membership *members)
{
	uint64_t led, shards, fair_share, max_led = 0, min_led = UINT64_MAX;
	const struct doctor_node *busiest = NULL;
	unsigned queried = 0;
	char name[24];

	FOR_EACH_REACHABLE(d, nd) {
		if (ctl_uint(nd->status, "uptime_s") < REBALANCE_GRACE_S)
			return;
		led = ctl_uint(nd->status, "led");
		queried++;
		if (led >= max_led) {
			max_led = led;
			busiest = nd;
		}
		if (led < min_led)
			min_led = led;
	}
	if (!busiest || queried != members->n_members || queried < 2 ||
	    members->n_up != members->n_members)
		return;
	shards = ctl_uint(busiest->status, "shards");
	fair_share = (shards + queried - 1) / queried;
	if (max_led > 2 * fair_share || (min_led == 0 && shards >= 2 * queried))
		doctor_report(d, DOCTOR_UNEVEN, DOCTOR_WARN, doctor_node_name(busiest, name),
			      "leads %" PRIu64 " of %" PRIu64
			      " shards, while another node leads %" PRIu64,
			      max_led, shards, min_led);
}

/* ---- Resources and settings of each node ------------------------------------------------- */

static enum doctor_severity disk_severity(const char *level)
{
	if (strcmp(level, "ok") == 0)
		return DOCTOR_OK;
	return strcmp(level, "warn") == 0 ? DOCTOR_WARN : DOCTOR_ERROR;
}

/* Uses a node's own report if there is one, and otherwise the value that its peers last
 * received. */
static void check_disks(struct doctor *d)
{
	bool reported[NODE_ID_LIMIT] = { false };
	enum doctor_severity severity;
	char name[24];

	FOR_EACH_REACHABLE(d, nd) {
		const char *level = json_string_value(doctor_field(nd->status, "disk", "level"));
		uint64_t id = ctl_uint(nd->status, "id");

		if (id < NODE_ID_LIMIT)
			reported[id] = true;
		severity = disk_severity(level ? level : "ok");
		if (severity)
			doctor_report(d, DOCTOR_DISK, severity, doctor_node_name(nd, name),
				      "disk pressure level %s, %" PRIu64 " of %" PRIu64 " MiB free",
				      level, doctor_uint(nd->status, "disk", "free_bytes") >> 20,
				      doctor_uint(nd->status, "disk", "size_bytes") >> 20);
	}
	FOR_EACH_REACHABLE(d, nd) {
		json_t *n;
		size_t i;

		json_array_foreach(json_object_get(nd->nodes, "nodes"), i, n) {
			uint64_t id = ctl_uint(n, "id");

			if (id >= NODE_ID_LIMIT || reported[id] ||
			    !json_is_true(json_object_get(n, "up")))
				continue;
			reported[id] = true;
			severity = disk_severity(ctl_string(n, "disk"));
			if (severity)
				doctor_report(d, DOCTOR_DISK, severity, doctor_id_name(id, name),
					      "disk pressure level %s, as reported by its peers",
					      ctl_string(n, "disk"));
		}
	}
}

static void check_journal(struct doctor *d, struct doctor_node *nd, const char *name)
{
	uint64_t p99 = (uint64_t)json_integer_value(json_object_get(
		doctor_field(nd->stats, "stats", "journal_fsync_seconds"), "p99_us"));
	uint64_t count = (uint64_t)json_integer_value(json_object_get(
		doctor_field(nd->stats, "stats", "journal_fsync_seconds"), "count"));
	uint64_t election_us = conf_duration_ms(doctor_text_setting(nd, "raft.election_timeout")) *
			       1000;
	uint64_t used = doctor_uint(nd->status, "journal", "files_used") *
			doctor_uint_setting(nd, "journal.file_size");
	uint64_t max = doctor_uint_setting(nd, "journal.max");

	if (count >= FSYNC_MIN_COUNT && p99 > election_us / 4)
		doctor_report(d, DOCTOR_FSYNC, p99 > election_us ? DOCTOR_ERROR : DOCTOR_WARN, name,
			      "p99 fsync latency since startup is %" PRIu64
			      " ms; raft.election_timeout is %" PRIu64 " ms",
			      p99 / 1000, election_us / 1000);
	if (max && used > max / 100 * PINNED_PERCENT)
		doctor_report(d, DOCTOR_PINNED, DOCTOR_WARN, name,
			      "%" PRIu64 " of at most %" PRIu64 " MiB are in use", used >> 20,
			      max >> 20);
}

static void check_cert(struct doctor *d, struct doctor_node *nd, const char *name,
		       const char *field, const char *label)
{
	uint64_t expires = ctl_uint(nd->certs, field), now = ctl_uint(nd->certs, "now");

	if (expires && expires <= now)
		doctor_report(d, DOCTOR_CERT, DOCTOR_ERROR, name, "the %s certificate has expired",
			      label);
	else if (expires && expires - now < CERT_WARN_S)
		doctor_report(d, DOCTOR_CERT,
			      expires - now < CERT_ERROR_S ? DOCTOR_ERROR : DOCTOR_WARN, name,
			      "the %s certificate expires in %" PRIu64 " days", label,
			      (expires - now) / DAY_S);
}

static void check_gateway_host(struct doctor *d, const struct doctor_node *nd, const char *name)
{
	if (ctl_uint(nd->certs, "gateway_expires") &&
	    json_is_false(json_object_get(nd->certs, "gateway_covers")))
		doctor_report(d, DOCTOR_CERT_HOST, DOCTOR_WARN, name,
			      "the gateway certificate does not cover %s", nd->gateway.host);
}

static void check_limit(struct doctor *d, const char *name, const char *label, uint64_t used,
			uint64_t limit)
{
	if (limit && used * 100 >= limit * LIMIT_WARN_PERCENT)
		doctor_report(d, DOCTOR_LIMITS, DOCTOR_WARN, name,
			      "%s: %" PRIu64 " of at most %" PRIu64, label, used, limit);
}

static void check_limits(struct doctor *d, struct doctor_node *nd, const char *name)
{
	check_limit(d, name, "client connections (gateway.max_connections)",
		    doctor_uint(nd->stats, "stats", "connections"),
		    doctor_uint_setting(nd, "gateway.max_connections"));
	check_limit(d, name, "client sends and queries in flight",
		    ctl_uint(nd->status, "sends_open"), ROUTER_CALLS_MAX);
	check_limit(d, name, "shard requests in flight", ctl_uint(nd->status, "calls"),
		    SHARD_CLIENT_CALLS_MAX);
	check_limit(d, name, "bytes of unflushed rows (store.dirty_max per shard)",
		    doctor_uint(nd->stats, "stats", "dirty_bytes"),
		    doctor_uint_setting(nd, "store.dirty_max") * ctl_uint(nd->status, "shards"));
	check_limit(d, name, "bytes queued for the journal (journal.queue)",
		    doctor_uint(nd->status, "journal", "queued_bytes"),
		    doctor_uint_setting(nd, "journal.queue"));
}

static void check_key_permissions(struct doctor *d, struct doctor_node *nd, const char *name,
				  const char *field)
{
	const char *path = doctor_text_setting(nd, field);
	struct stat st;

	if (!d->remote && *path && stat(path, &st) == 0 && secret_is_exposed(path, st.st_mode))
		doctor_report(d, DOCTOR_CONFIG, DOCTOR_WARN, name,
			      "%s %s is accessible to other users (mode %04o); run chmod "
			      "600 on it",
			      field, path, st.st_mode & 07777);
}

/* The cosigning key may be anywhere: it identifies only this node, and protects no stored data. */
static bool key_protects_data(const struct doctor_node *nd, enum key_kind kind)
{
	switch (kind) {
	case KEY_NUMBER:
		return *doctor_text_setting(nd, "registration.provider");
	case KEY_PUSH_ADDRESS:
		return *doctor_text_setting(nd, "push.apns_key") ||
		       *doctor_text_setting(nd, "push.fcm_account") ||
		       *doctor_text_setting(nd, "push.web_key");
	default:
		return kind == KEY_TOKEN || kind == KEY_LOG;
	}
}

static bool is_below(const char *path, const char *dir)
{
	size_t n = strlen(dir);

	while (n && dir[n - 1] == '/')
		n--;
	return n && !strncmp(path, dir, n) && path[n] == '/';
}

static void check_key_locations(struct doctor *d, struct doctor_node *nd, const char *name)
{
	struct conf *c = xcalloc(1, sizeof *c);
	struct buf found = BUF_INIT;
	struct err ignored;

	conf_set(c, "node.data", doctor_text_setting(nd, "node.data"), &ignored);
	conf_set(c, "node.keys", doctor_text_setting(nd, "node.keys"), &ignored);
	for (enum key_kind kind = 0; kind < KEY_KINDS; kind++) {
		struct key_file f = key_file_locate(c, kind);

		conf_set(c, f.setting, doctor_text_setting(nd, f.setting), &ignored);
		f = key_file_locate(c, kind);
		if (key_protects_data(nd, kind) && is_below(f.path, c->node.data))
			buf_printf(&found, "%s%s", found.len ? ", " : "", f.name);
	}
	if (found.len)
		doctor_report(d, DOCTOR_KEYS_IN_DATA, DOCTOR_WARN, name,
			      "the data directory %s contains %.*s", c->node.data, (int)found.len,
			      (const char *)found.data);
	buf_release(&found);
	free(c);
}

static void check_config(struct doctor *d, struct doctor_node *nd, const char *name)
{
	size_t members = json_array_size(json_object_get(nd->nodes, "nodes"));

	check_key_locations(d, nd, name);
	check_key_permissions(d, nd, name, "tls.key");
	check_key_permissions(d, nd, name, "gateway.tls_key");
	if (members > 1 && !*doctor_text_setting(nd, "tls.ca"))
		doctor_report(d, DOCTOR_CONFIG, DOCTOR_WARN, name,
			      "peer connections are not encrypted because tls.ca is not set");
	/* Without these roles, the port serves only health checks and metrics. */
	if (json_is_true(doctor_field(nd->config, "config", "gateway.insecure")) &&
	    (doctor_has_role(nd, "gateway") || doctor_has_role(nd, "media")))
		doctor_report(d, DOCTOR_CONFIG, DOCTOR_WARN, name,
			      "gateway.insecure is enabled, which is safe only behind a "
			      "TLS proxy");
	if (!doctor_uint_setting(nd, "disk.reserve"))
		doctor_report(d, DOCTOR_CONFIG, DOCTOR_WARN, name,
			      "disk.reserve is 0, so the process exits if the disk fills up");
}

/* ---- Clocks, CDN uploads and differences between nodes ----------------------------------- */

/* Formats a skew in the largest unit of which it has at least two. Returns `out`. */
static const char *format_skew(char out[32], int64_t ms)
{
	static const struct {
		int64_t ms;
		const char *name;
	} units[] = { { 86400000, "days" }, { 3600000, "h" }, { 60000, "min" }, { 1000, "s" } };
	size_t i = 0;

	while (i + 1 < sizeof units / sizeof units[0] && imaxabs(ms / units[i].ms) < 2)
		i++;
	snprintf(out, 32, "%+.1f %s", (double)ms / (double)units[i].ms, units[i].name);
	return out;
}

/* A node without peers cannot verify its clock, which is then not the fault. */
static void check_clock(struct doctor *d, struct doctor_node *nd, const char *name, bool cut_off)
{
	const json_t *clock = json_object_get(nd->status, "clock");
	int64_t skew = json_integer_value(json_object_get(clock, "skew_ms"));
	const char *baseline = "the cluster time";
	char text[32];

	if (!cut_off && json_is_true(json_object_get(clock, "suspended")))
		doctor_report(d, DOCTOR_EXPIRY, DOCTOR_WARN, name, "%s (skew %s)",
			      ctl_string(clock, "reason"), format_skew(text, skew));
	else if (!cut_off && !strcmp(ctl_string(clock, "source"), "no-majority"))
		doctor_report(d, DOCTOR_CLOCK, DOCTOR_WARN, name,
			      "no majority of the nodes currently agrees on the time");
	if (strcmp(ctl_string(clock, "source"), "majority") || imaxabs(skew) <= CLOCK_WARN_MS) {
		skew = nd->skew_ms;
		baseline = "this machine's clock";
	}
	if (imaxabs(skew) > CLOCK_WARN_MS)
		doctor_report(d, DOCTOR_CLOCK,
			      imaxabs(skew) > CLOCK_ERROR_MS ? DOCTOR_ERROR : DOCTOR_WARN, name,
			      "%s from %s", format_skew(text, skew), baseline);
}

static void check_origin(struct doctor *d, const struct doctor_node *nd, const char *name)
{
	const json_t *o = json_object_get(nd->media, "origin");
	uint64_t stuck = ctl_uint(o, "stuck"), lag_s = ctl_uint(o, "lag_ms") / 1000;

	if (stuck)
		doctor_report(d, DOCTOR_ORIGIN, DOCTOR_WARN, name,
			      "%" PRIu64 " objects could not be uploaded and need a manual retry",
			      stuck);
	if (json_is_true(json_object_get(o, "backing_off")) || lag_s > ORIGIN_WARN_S)
		doctor_report(d, DOCTOR_ORIGIN, DOCTOR_WARN, name,
			      "%" PRIu64 " objects are queued, %" PRIu64 " s behind%s%s",
			      ctl_uint(o, "to_upload"), lag_s, *ctl_string(o, "reason") ? ": " : "",
			      ctl_string(o, "reason"));
}

static void check_nodes_agree(struct doctor *d)
{
	static const char *const shared_settings[] = {
		"raft.election_timeout", "raft.heartbeat_interval", "node.cluster",
		"shards.count",		 "placement.replicas",	    "placement.automatic"
	};
	const struct doctor_node *first = NULL;
	char name[24];
	unsigned i;

	FOR_EACH_REACHABLE(d, nd) {
		if (!first) {
			first = nd;
			continue;
		}
		if (strcmp(ctl_string(nd->status, "version"),
			   ctl_string(first->status, "version")) != 0)
			doctor_report(d, DOCTOR_VERSION, DOCTOR_WARN, doctor_node_name(nd, name),
				      "runs version %s, but node %" PRIu64 " runs %s",
				      ctl_string(nd->status, "version"),
				      ctl_uint(first->status, "id"),
				      ctl_string(first->status, "version"));
		for (i = 0; i < sizeof shared_settings / sizeof shared_settings[0]; i++)
			if (!json_equal(doctor_field(nd->config, "config", shared_settings[i]),
					doctor_field(first->config, "config", shared_settings[i])))
				doctor_report(d, DOCTOR_CONFIG, DOCTOR_ERROR,
					      doctor_node_name(nd, name),
					      "%s differs from its value on node %" PRIu64,
					      shared_settings[i], ctl_uint(first->status, "id"));
	}
}

static void check_wrong_keys(struct doctor *d)
{
	char name[24];

	FOR_EACH_REACHABLE(d, nd) {
		const json_t *key = json_object_get(nd->status, "wrong_key");

		if (key)
			doctor_report(d, DOCTOR_WRONG_KEY, DOCTOR_ERROR, doctor_node_name(nd, name),
				      "%s, with the ID %s, is not the key that this cluster uses",
				      ctl_string(key, "file"), ctl_string(key, "key_id"));
	}
}

/* Compares each key with that of the first node that has it. */
static void check_keys_agree(struct doctor *d)
{
	char name[24];

	FOR_EACH_REACHABLE(d, nd) {
		const char *file;
		json_t *fingerprint;

		json_object_foreach(json_object_get(nd->certs, "keys"), file, fingerprint) {
			const struct doctor_node *first = d->node;

			while (!doctor_field(first->certs, "keys", file))
				first++;
			if (!json_equal(fingerprint, doctor_field(first->certs, "keys", file)))
				doctor_report(d, DOCTOR_KEYS_DIFFER, DOCTOR_ERROR,
					      doctor_node_name(nd, name),
					      "%s differs from that of node %" PRIu64, file,
					      ctl_uint(first->status, "id"));
		}
	}
}

/* Returns the fingerprint of `file` on the first node that has it, or else on the first worker, and
 * sets *owner to the name of that process. */
static const json_t *first_fingerprint(struct doctor *d, json_t *workers, const char *file,
				       const char **owner, char name[24])
{
	json_t *w;
	size_t i;

	FOR_EACH_REACHABLE(d, nd) {
		*owner = doctor_node_name(nd, name);
		if (doctor_field(nd->certs, "keys", file))
			return doctor_field(nd->certs, "keys", file);
	}
	json_array_foreach(workers, i, w) {
		*owner = ctl_string(w, "name");
		if (doctor_field(w, "keys", file))
			return doctor_field(w, "keys", file);
	}
	return NULL;
}

static void check_worker_keys(struct doctor *d, json_t *workers, json_t *w)
{
	const char *file, *owner = "";
	json_t *fingerprint;
	char name[24];

	json_object_foreach(json_object_get(w, "keys"), file, fingerprint)
		if (!json_equal(fingerprint, first_fingerprint(d, workers, file, &owner, name)))
			doctor_report(d, DOCTOR_KEYS_DIFFER, DOCTOR_ERROR, ctl_string(w, "name"),
				      "%s differs from that of %s", file, owner);
}

/* Every node lists the same workers, so the first one is enough. */
static void check_workers(struct doctor *d)
{
	FOR_EACH_REACHABLE(d, nd) {
		const char *version = ctl_string(nd->status, "version");
		json_t *workers = json_object_get(nd->workers, "workers"), *w;
		size_t i;

		json_array_foreach(workers, i, w) {
			check_worker_keys(d, workers, w);
			if (strcmp(ctl_string(w, "version"), version) != 0)
				doctor_report(d, DOCTOR_VERSION, DOCTOR_WARN, ctl_string(w, "name"),
					      "the worker runs version %s, but node %" PRIu64
					      " runs %s",
					      ctl_string(w, "version"), ctl_uint(nd->status, "id"),
					      version);
		}
		return;
	}
}

/* Returns the seconds since the Unix time in a metric, or UINT64_MAX if the metric is 0. */
static uint64_t metric_age_s(const struct doctor_node *nd, const char *name)
{
	uint64_t then_s = doctor_uint(nd->stats, "stats", name);
	uint64_t now_s = ctl_uint(nd->status, "now_ms") / 1000;

	return then_s ? now_s - min_u64(now_s, then_s) : UINT64_MAX;
}

/* The backup reports to every node that it can reach, so the latest report counts. */
static void check_backup(struct doctor *d)
{
	uint64_t age_s = UINT64_MAX, snapshot_age_s = UINT64_MAX, uptime_s = 0;
	bool expected = false;

	FOR_EACH_REACHABLE(d, nd) {
		expected |= *doctor_text_setting(nd, "backup.location") != 0;
		age_s = min_u64(age_s, metric_age_s(nd, "backup_complete_seconds"));
		snapshot_age_s = min_u64(snapshot_age_s,
					 metric_age_s(nd, "backup_snapshot_seconds"));
		uptime_s = max_u64(uptime_s, ctl_uint(nd->status, "uptime_s"));
	}
	if (!expected && age_s <= BACKUP_WARN_S)
		doctor_report(d, DOCTOR_CONFIG, DOCTOR_WARN, "cluster",
			      "a continuous backup is running, but backup.location is not set, so "
			      "nothing would report its failure");
	else if (expected && age_s == UINT64_MAX && uptime_s > BACKUP_WARN_S)
		doctor_report(d, DOCTOR_BACKUP, DOCTOR_WARN, "cluster",
			      "no continuous backup has reported since the nodes started, "
			      "or it has found its destination damaged");
	else if (expected && age_s != UINT64_MAX && age_s > BACKUP_WARN_S)
		doctor_report(d, DOCTOR_BACKUP, DOCTOR_WARN, "cluster",
			      "the continuous backup is %" PRIu64 " s behind", age_s);
	else if (expected && age_s != UINT64_MAX && snapshot_age_s > BACKUP_SNAPSHOT_WARN_S)
		doctor_report(d, DOCTOR_BACKUP, DOCTOR_WARN, "cluster",
			      "the snapshots of the continuous backup are %" PRIu64 " hours old",
			      snapshot_age_s / 3600);
}

void doctor_run_checks(struct doctor *d)
{
	struct doctor_membership members;
	char name[24];

	doctor_check_membership(d, &members);
	check_leaders(d);
	check_corruption(d, &members);
	check_replica_lag(d, &members);
	check_disks(d);
	FOR_EACH_REACHABLE(d, nd) {
		doctor_node_name(nd, name);
		check_journal(d, nd, name);
		check_clock(d, nd, name, doctor_is_isolated(&members, nd));
		check_cert(d, nd, name, "peer_expires", "peer");
		check_cert(d, nd, name, "gateway_expires", "gateway");
		check_gateway_host(d, nd, name);
		check_limits(d, nd, name);
		check_config(d, nd, name);
		check_origin(d, nd, name);
	}
	check_nodes_agree(d);
	check_wrong_keys(d);
	check_keys_agree(d);
	check_workers(d);
	check_leader_balance(d, &members);
	doctor_check_placement(d);
	check_backup(d);
	doctor_check_push(d);
	doctor_check_media(d);
	doctor_check_tier(d);
	doctor_check_audit(d);
}
