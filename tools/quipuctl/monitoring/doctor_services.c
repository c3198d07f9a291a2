/* The checks of quipuctl doctor for push notifications, media, tiered storage and signed
 * checkpoints. */
#include "base/server/conf.h"
#include "tools/quipuctl/common/ctl.h"
#include "tools/quipuctl/monitoring/doctor.h"

#include <inttypes.h>
#include <string.h>

#define PUSH_LAG_WARN_MS 60000
#define KEY_LOG_LAG_MS 10000
#define KEY_LOG_AGE_WARN_MS 7200000 /* the cosignatures are renewed every hour */
#define CHECKPOINT_LAG_WARN 30	    /* intervals for which a record may stay unsigned */
#define WITNESS_LAG_WARN 3	    /* intervals for which it may then lack witnesses */
#define ABANDONED_WARN 100	    /* across all shards; a few are normal when users leave */
#define TIER_FAILING_WARN_S 60
#define MISSED_SCANS_WARN 3 /* scan intervals without a completed orphan scan */

static uint64_t count_abandoned(const struct doctor_node *nd)
{
	uint64_t n = 0;
	json_t *s;
	size_t i;

	json_array_foreach(json_object_get(nd->push, "shards"), i, s)
		n += ctl_uint(s, "abandoned");
	return n;
}

void doctor_check_push(struct doctor *d)
{
	const struct doctor_node *first = NULL, *sender = NULL;
	struct doctor_node *nd;
	char name[24];

	for (nd = d->node; nd < d->node + d->n; nd++) {
		json_t *c;
		size_t i;

		if (nd->error[0] || !nd->push)
			continue;
		doctor_node_name(nd, name);
		json_array_foreach(json_object_get(nd->push, "open_circuits"), i, c)
			if (json_is_string(c))
				doctor_report(
					d, DOCTOR_PUSH, DOCTOR_WARN, name,
					"%s failed repeatedly, so its circuit breaker is open",
					json_string_value(c));
		if (ctl_uint(nd->push, "lag_ms") > PUSH_LAG_WARN_MS)
			doctor_report(d, DOCTOR_PUSH, DOCTOR_WARN, name,
				      "a push notification is %" PRIu64 " s overdue",
				      ctl_uint(nd->push, "lag_ms") / 1000);
		if (doctor_has_role(nd, "push")) {
			sender = sender ? sender : nd;
			if (strcmp(ctl_string(sender->push, "settings"),
				   ctl_string(nd->push, "settings")) != 0)
				doctor_report(
					d, DOCTOR_PUSH_DIFFERS, DOCTOR_ERROR, name,
					"the [push] settings differ from those of node %" PRIu64,
					ctl_uint(sender->status, "id"));
		}
		if (first)
			continue;
		first = nd; /* every node reports all shards, so count only once */
		if (count_abandoned(nd) >= ABANDONED_WARN)
			doctor_report(d, DOCTOR_PUSH, DOCTOR_WARN, "cluster",
				      "notifications to %" PRIu64 " devices were abandoned",
				      count_abandoned(nd));
	}
}

void doctor_check_tier(struct doctor *d)
{
	char name[24];

	for (struct doctor_node *nd = d->node; nd < d->node + d->n; nd++) {
		const json_t *stats = json_object_get(nd->stats, "stats");
		uint64_t missing = ctl_uint(stats, "tier_missing_objects");
		uint64_t failing_s = ctl_uint(stats, "tier_failing_seconds");

		if (missing)
			doctor_report(d, DOCTOR_TIER, DOCTOR_ERROR, doctor_node_name(nd, name),
				      "%" PRIu64 " objects in tier.location are missing or damaged",
				      missing);
		else if (failing_s > TIER_FAILING_WARN_S)
			doctor_report(d, DOCTOR_TIER, DOCTOR_WARN, doctor_node_name(nd, name),
				      "tiered storage has been failing for %" PRIu64 " s",
				      failing_s);
	}
}

static void check_media_gc(struct doctor *d, const struct doctor_node *nd, const char *name)
{
	const json_t *config = json_object_get(nd->config, "config");
	uint64_t interval = conf_duration_ms(ctl_string(config, "media.orphan_scan_interval")) /
			    1000;
	uint64_t uptime = ctl_uint(nd->status, "uptime_s"),
		 now = ctl_uint(nd->status, "now_ms") / 1000;
	uint64_t ended = ctl_uint(json_object_get(nd->media, "gc"), "ended_s");
	uint64_t since = ended && now > ended && now - ended < uptime ? now - ended :
			 ended					      ? 0 :
									uptime;

	if (interval && since > MISSED_SCANS_WARN * interval)
		doctor_report(d, DOCTOR_MEDIA, DOCTOR_WARN, name,
			      "no orphan scan has completed for %" PRIu64
			      " h, media.orphan_scan_interval "
			      "is %" PRIu64 " s",
			      since / 3600, interval);
}

/* Shard leaders delete media objects, so they need the store that the media workers write to. */
static void check_media_workers(struct doctor *d, const struct doctor_node *nd, const char *name)
{
	const json_t *config = json_object_get(nd->config, "config"), *worker;
	size_t i;

	if (!config || *ctl_string(config, "media.path") || *ctl_string(config, "media.store"))
		return;
	json_array_foreach(json_object_get(nd->workers, "workers"), i, worker)
		if (strstr(ctl_string(worker, "roles"), "media")) {
			doctor_report(
				d, DOCTOR_CONFIG, DOCTOR_WARN, name,
				"a media worker is connected, but this node has neither "
				"media.path nor media.store, so it cannot delete attachments");
			return;
		}
}

void doctor_check_media(struct doctor *d)
{
	const struct doctor_node *first = NULL;
	struct doctor_node *nd;
	char name[24];

	for (nd = d->node; nd < d->node + d->n; nd++) {
		const json_t *bucket;
		const char *level;

		if (nd->error[0])
			continue;
		check_media_workers(d, nd, doctor_node_name(nd, name));
		if (!nd->media)
			continue;
		bucket = json_object_get(nd->media, "bucket");
		if (bucket && ctl_uint(bucket, "down_s"))
			doctor_report(d, DOCTOR_MEDIA, DOCTOR_ERROR, name,
				      "the bucket has not responded for %" PRIu64 " s: %.200s",
				      ctl_uint(bucket, "down_s"), ctl_string(bucket, "reason"));
		level = ctl_string(nd->media, "level");
		if (json_is_true(json_object_get(nd->media, "readonly")))
			doctor_report(d, DOCTOR_MEDIA, DOCTOR_ERROR, name,
				      "the media directory is not writable");
		if (*level && strcmp(level, "ok") != 0)
			doctor_report(d, DOCTOR_MEDIA,
				      strcmp(level, "warn") ? DOCTOR_ERROR : DOCTOR_WARN, name,
				      "media disk pressure level %s, %" PRIu64 " of %" PRIu64
				      " MiB free",
				      level, ctl_uint(nd->media, "free_bytes") >> 20,
				      ctl_uint(nd->media, "size_bytes") >> 20);
		check_media_gc(d, nd, name);
		if (!ctl_uint(nd->media, "directory_id"))
			continue;
		if (!first)
			first = nd;
		else if (ctl_uint(first->media, "directory_id") !=
			 ctl_uint(nd->media, "directory_id"))
			doctor_report(d, DOCTOR_MEDIA_DIRECTORY, DOCTOR_ERROR, name,
				      "the media directory differs from that of node %" PRIu64,
				      ctl_uint(first->status, "id"));
	}
}

static void check_key_log(struct doctor *d, const json_t *log)
{
	if (ctl_uint(log, "lag_ms") > KEY_LOG_LAG_MS)
		doctor_report(d, DOCTOR_KEY_LOG_WITNESSES, DOCTOR_ERROR, "cluster",
			      "new keys have waited for the witnesses for %" PRIu64
			      " s; entries affected: %" PRIu64,
			      ctl_uint(log, "lag_ms") / 1000,
			      ctl_uint(log, "size") - ctl_uint(log, "witnessed"));
	else if (ctl_uint(log, "age_ms") > KEY_LOG_AGE_WARN_MS)
		doctor_report(d, DOCTOR_KEY_LOG_WITNESSES, DOCTOR_WARN, "cluster",
			      "the witnesses last cosigned the key log %" PRIu64 " hours ago",
			      ctl_uint(log, "age_ms") / 3600000);
}

void doctor_check_audit(struct doctor *d)
{
	const struct doctor_node *nd = d->node;
	const json_t *shard, *worst = NULL;
	size_t i, lagging = 0;
	bool awaits_witnesses;
	uint64_t limit_ms;

	while (nd < d->node + d->n && !nd->audit) /* every node reports all shards */
		nd++;
	if (nd == d->node + d->n)
		return;
	check_key_log(d, json_object_get(nd->audit, "key_log"));
	if (!ctl_uint(nd->audit, "checkpoint_ms"))
		return;
	limit_ms = CHECKPOINT_LAG_WARN * ctl_uint(nd->audit, "checkpoint_ms") +
		   WITNESS_LAG_WARN * ctl_uint(nd->audit, "witness_ms");
	json_array_foreach(json_object_get(nd->audit, "shards"), i, shard) {
		lagging += ctl_uint(shard, "lag_ms") > limit_ms;
		if (ctl_uint(shard, "lag_ms") > ctl_uint(worst, "lag_ms"))
			worst = shard;
	}
	awaits_witnesses = ctl_uint(nd->audit, "witness_ms") &&
			   ctl_uint(worst, "signed") > ctl_uint(worst, "witnessed");
	if (lagging)
		doctor_report(d, DOCTOR_CHECKPOINT, DOCTOR_WARN, "cluster",
			      "shard %" PRIu64 " has had %s records for %" PRIu64
			      " s; shards affected: %zu",
			      ctl_uint(worst, "shard"),
			      awaits_witnesses ? "unwitnessed" : "unsigned",
			      ctl_uint(worst, "lag_ms") / 1000, lagging);
}
