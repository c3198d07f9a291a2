#include "media/service.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/crypto/hash.h"
#include "base/logf.h"
#include "base/metric.h"
#include "media/gc.h"
#include "media/store/store_fs.h"
#include "media/store/s3.h"
#include "media/cdn/origin.h"
#include "media/cdn/signed_url.h"

#include <inttypes.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#define LOOK_MS 2000

/* media.id is one file for all nodes, or the folder is not shared: every node would make the
 * same bytes, but not at the same time. */
static uint64_t folder_of(const struct lanes *l)
{
	uint64_t what[3];
	struct stat st;

	if (fstatat(l->root, "media.id", &st, 0))
		return 0;
	what[0] = st.st_ino;
	what[1] = (uint64_t)st.st_mtim.tv_sec;
	what[2] = (uint64_t)st.st_mtim.tv_nsec;
	return xxh3(what, sizeof what) >> 12; /* as JSON's numbers are */
}

static void look_run(struct disk_work *w)
{
	struct depot *d = w->arg;
	struct disk *disk = d->lanes->disk[0];
	uint64_t left, total;

	d->readonly = faccessat(d->lanes->staging, ".", W_OK, 0) != 0;
	d->folder = d->bucket ? 0 : folder_of(d->lanes);
	/* If it fails, uploads will say what is wrong. */
	if (disk->ops->space(disk, &left, &total, NULL))
		return;
	d->left = left;
	d->total = total;
}

static void look_done(struct disk_work *w)
{
	struct depot *d = w->arg;
	const struct level_config c = { .warn = (unsigned)d->conf->disk.warn,
					.refuse = (unsigned)d->conf->disk.refuse,
					.readonly = (unsigned)d->conf->disk.readonly,
					.reserve = d->conf->disk.reserve };
	enum level was = d->level;

	d->looking = false;
	if (!d->total)
		return;
	d->level = level_of(&c, was, d->left, d->total);
	metric_set(M_MEDIA_DISK_FREE, d->left);
	if (d->level != was)
		log_event(d->level >= LEVEL_REFUSE ? LOG_ERROR : LOG_WARN, "media_disk_pressure",
			  "level=%s was=%s free=%" PRIu64 " total=%" PRIu64, level_name(d->level),
			  level_name(was), d->left, d->total);
}

bool depot_has_room(const struct depot *d)
{
	return d->level < LEVEL_REFUSE;
}

bool depot_url(const struct depot *d, const char *name, uint32_t seconds, struct buf *out)
{
	struct media_store *s = d->origin_store;

	if (!s || !d->site)
		return s && s->ops->url(s, name, seconds, out);
	site_url(d->site, name, clock_wall_ms(d->clock) / 1000 + seconds, out);
	return true;
}

bool depot_has_url(const struct depot *d, const char *name)
{
	struct buf none = BUF_INIT;
	bool has = d->site || depot_url(d, name, 1, &none);

	buf_release(&none);
	return has;
}

int depot_reload(struct depot *d, struct err *e)
{
	if (d->bucket && s3_reload(d->store, e))
		return err_wrap(e, "media.store");
	if (d->origin_bucket && s3_reload(d->origin_store, e))
		return err_wrap(e, "media.origin");
	return d->site ? site_reload(d->site, e) : 0;
}

static struct depot *depot_new(struct node *node, struct clock *clock, const struct conf *conf)
{
	struct depot *d = xcalloc(1, sizeof *d);

	d->node = node;
	d->clock = clock;
	d->conf = conf;
	d->look = (struct disk_work){ .run = look_run, .done = look_done, .arg = d };
	return d;
}

/* Who sees to what is in the stores, once they are there. */
static void begin(struct depot *d, const struct origin_config *o)
{
	struct origin_config cfg = *o;

	cfg.tries = (unsigned)d->conf->media.origin_max_attempts;
	d->store = o->from;
	d->origin_store = o->to;
	d->collector = collector_new(d);
	d->origin = origin_new(&cfg);
}

struct depot *depot_over(const struct conf *conf, const struct origin_config *o)
{
	struct depot *d = depot_new(o->node, o->clock, conf);

	begin(d, o);
	return d;
}

void depot_part(struct depot *d, bool gone)
{
	if (gone)
		d->node = NULL;
	collector_stop(d->collector);
	collector_free(d->collector);
	origin_free(d->origin);
	free(d);
}

static int open_bucket(struct depot *d, const char *place, void *loop, const uint8_t cluster_id[16],
		       struct media_store **out, struct err *e)
{
	return s3_open(out, place, loop, d->lanes, cluster_id, d->clock, &rand_real, e);
}

static int open_store(struct depot *d, void *loop, const uint8_t cluster_id[16],
		      struct media_store **out, struct err *e)
{
	const char *place = d->conf->media.store;
	int rv;

	if (!*place) {
		*out = folder_store(d->lanes);
		return 0;
	}
	d->bucket = s3_is_place(place);
	rv = d->bucket ? open_bucket(d, place, loop, cluster_id, out, e) :
			 err_set(e, ERR_CONFIG, "%s: s3://BUCKET/PREFIX?key=FILE is wanted", place);
	return rv ? err_wrap(e, "media.store") : 0;
}

static int open_published(struct depot *d, const char *path, void *loop,
			  const uint8_t cluster_id[16], struct media_store **out, struct err *e)
{
	int rv = lanes_open(&d->origin_lanes, loop, path, cluster_id, e);

	if (!rv)
		rv = lanes_publish(d->origin_lanes, e);
	if (!rv)
		*out = folder_published(d->origin_lanes);
	return rv;
}

static int open_origin(struct depot *d, void *loop, const uint8_t cluster_id[16],
		       struct media_store **out, struct err *e)
{
	const char *place = d->conf->media.origin, *url = d->conf->media.origin_url;
	int rv;

	if (!*place)
		return 0;
	d->origin_bucket = s3_is_place(place);
	rv = d->origin_bucket ? open_bucket(d, place, loop, cluster_id, out, e) :
				open_published(d, place, loop, cluster_id, out, e);
	if (rv)
		return err_wrap(e, "media.origin");
	return *url ? site_open(&d->site, url, d->conf->media.origin_key,
				d->conf->media.origin_key_id, d->origin_bucket, e) :
		      0;
}

int depot_open(struct depot **out, void *loop, struct node *node, struct clock *clock,
	       const struct conf *conf, struct err *e)
{
	struct origin_config o = { .node = node, .clock = clock, .rand = &rand_real };
	struct depot *d;
	uint8_t cluster_id[16];
	char *path;
	int rv;

	*out = NULL;
	if (!conf->media.path[0] && !conf->media.store[0] && conf->n_peers > 1)
		return 0;
	d = depot_new(node, clock, conf);
	d->own_folder = !conf->media.path[0] && conf->n_peers > 1;
	conf_cluster_id(conf, cluster_id);
	path = conf->media.path[0] ? xstrdup(conf->media.path) :
				     xasprintf("%s/media", conf->node.data);
	rv = lanes_open(&d->lanes, loop, path, cluster_id, e);
	free(path);
	if (!rv) {
		rv = open_store(d, loop, cluster_id, &o.from, e);
		if (rv)
			lanes_close(d->lanes);
	}
	if (rv) {
		free(d);
		return rv;
	}
	o.lanes = d->lanes;
	rv = open_origin(d, loop, cluster_id, &o.to, e);
	begin(d, &o);
	if (rv) {
		depot_close(d);
		return rv;
	}
	*out = d;
	return 0;
}

void depot_close(struct depot *d)
{
	if (!d)
		return;
	collector_stop(d->collector);
	origin_free(d->origin);
	if (d->bucket)
		s3_stop(d->store);
	if (d->origin_bucket && d->origin_store)
		s3_stop(d->origin_store);
	lanes_close(d->lanes);
	if (d->origin_lanes)
		lanes_close(d->origin_lanes);
	collector_free(d->collector);
	d->store->ops->close(d->store);
	if (d->origin_store)
		d->origin_store->ops->close(d->origin_store);
	site_free(d->site);
	free(d);
}

void depot_tick(struct depot *d, uint64_t now_ms)
{
	if (d->lanes && d->look_ms <= now_ms && !d->looking) {
		d->look_ms = now_ms + LOOK_MS;
		d->looking = true;
		lanes_work(d->lanes, "00", &d->look);
	}
	collector_tick(d->collector, now_ms);
}

uint64_t depot_deadline_ms(const struct depot *d)
{
	uint64_t ms = collector_deadline_ms(d->collector);

	return d->lanes && d->look_ms < ms ? d->look_ms : ms;
}
