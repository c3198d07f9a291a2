/* Checks of what stands beside the log: wake-ups and files. */
#include "tools/quipuctl/ctl.h"
#include "tools/quipuctl/doctor.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define LATE_MS 60000  /* a device is due and no carrier takes it */
#define DEAD_MANY 100  /* of all shards; single ones are people who left */
#define COLLECT_LATE 3 /* times media.orphan_scan_interval_s without a whole pass */

static const char *node_name(const struct doctor_node *nd, char out[24])
{
	snprintf(out, 24, "node %" PRIu64, ctl_u(nd->status, "id"));
	return out;
}

static uint64_t dead_letters(const struct doctor_node *nd)
{
	uint64_t n = 0;
	json_t *s;
	size_t i;

	json_array_foreach(json_object_get(nd->push, "shards"), i, s)
		n += ctl_u(s, "dead");
	return n;
}

void doctor_push(struct doctor *d)
{
	const struct doctor_node *first = NULL;
	struct doctor_node *nd;
	char name[24];

	for (nd = d->node; nd < d->node + d->n; nd++) {
		json_t *c;
		size_t i;

		/* An older program says less; what it says is compared with nobody's. */
		if (nd->why[0] || !json_is_string(json_object_get(nd->push, "settings")))
			continue;
		node_name(nd, name);
		json_array_foreach(json_object_get(nd->push, "resting"), i, c)
			if (json_is_string(c))
				doctor_find(d, DOCTOR_PUSH, DOCTOR_WARN, name,
					    "%s failed again and again, and is left alone "
					    "for a while",
					    json_string_value(c));
		if (ctl_u(nd->push, "lag_ms") > LATE_MS)
			doctor_find(d, DOCTOR_PUSH, DOCTOR_WARN, name,
				    "a device is %" PRIu64 " s late",
				    ctl_u(nd->push, "lag_ms") / 1000);
		if (first) {
			if (strcmp(ctl_s(first->push, "settings"), ctl_s(nd->push, "settings")) !=
			    0)
				doctor_find(d, DOCTOR_PUSH_DIFFERS, DOCTOR_ERROR, name,
					    "[push] is not that of node %" PRIu64,
					    ctl_u(first->status, "id"));
			continue;
		}
		first = nd; /* each node tells of the letters of all shards */
		if (dead_letters(nd) >= DEAD_MANY)
			doctor_find(d, DOCTOR_PUSH, DOCTOR_WARN, "cluster",
				    "%" PRIu64 " devices were given up", dead_letters(nd));
	}
}

static void check_collector(struct doctor *d, const struct doctor_node *nd, const char *name)
{
	uint64_t every = ctl_u(json_object_get(nd->config, "config"),
			       "media.orphan_scan_interval_s");
	uint64_t up = ctl_u(nd->status, "uptime_s"), now = ctl_u(nd->status, "now_ms") / 1000;
	uint64_t ended = ctl_u(json_object_get(nd->media, "collector"), "ended_s");
	uint64_t since = ended && now > ended && now - ended < up ? now - ended : ended ? 0 : up;

	if (every && since > COLLECT_LATE * every)
		doctor_find(d, DOCTOR_MEDIA, DOCTOR_WARN, name,
			    "the collector has ended no pass for %" PRIu64
			    " h, media.orphan_scan_interval_s "
			    "is %" PRIu64 " s",
			    since / 3600, every);
}

void doctor_media(struct doctor *d)
{
	const struct doctor_node *first = NULL;
	struct doctor_node *nd;
	char name[24];

	for (nd = d->node; nd < d->node + d->n; nd++) {
		const json_t *bucket;
		const char *level;

		if (nd->why[0] || !nd->media)
			continue;
		node_name(nd, name);
		bucket = json_object_get(nd->media, "bucket");
		if (bucket && ctl_u(bucket, "down_s"))
			doctor_find(d, DOCTOR_MEDIA, DOCTOR_ERROR, name,
				    "the bucket has not answered for %" PRIu64 " s: %.200s",
				    ctl_u(bucket, "down_s"), ctl_s(bucket, "why"));
		level = ctl_s(nd->media, "level");
		if (json_is_true(json_object_get(nd->media, "readonly")))
			doctor_find(d, DOCTOR_MEDIA, DOCTOR_ERROR, name,
				    "the folder of files cannot be written");
		if (*level && strcmp(level, "ok") != 0)
			doctor_find(d, DOCTOR_MEDIA,
				    strcmp(level, "warn") ? DOCTOR_ERROR : DOCTOR_WARN, name,
				    "level %s, %" PRIu64 " of %" PRIu64 " MiB free", level,
				    ctl_u(nd->media, "free_bytes") >> 20,
				    ctl_u(nd->media, "size_bytes") >> 20);
		check_collector(d, nd, name);
		if (!ctl_u(nd->media, "folder"))
			continue;
		if (!first)
			first = nd;
		else if (ctl_u(first->media, "folder") != ctl_u(nd->media, "folder"))
			doctor_find(d, DOCTOR_MEDIA_FOLDER, DOCTOR_ERROR, name,
				    "its folder is not that of node %" PRIu64,
				    ctl_u(first->status, "id"));
	}
}
