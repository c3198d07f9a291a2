/* Opens the media stores, starts the garbage collector and the CDN origin consumer, and
 * monitors the free space of the media directory. */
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

#define DISK_POLL_MS 2000

/* Identifies the directory by the inode and modification time of media.id, so that nodes can
 * verify that they share it. The file's content would be the same in separate directories. */
static uint64_t directory_fingerprint(const struct lanes *workers)
{
	uint64_t identity[3];
	struct stat st;

	if (fstatat(workers->root, "media.id", &st, 0))
		return 0;
	identity[0] = st.st_ino;
	identity[1] = (uint64_t)st.st_mtim.tv_sec;
	identity[2] = (uint64_t)st.st_mtim.tv_nsec;
	return xxh3(identity, sizeof identity) >> 12; /* 52 bits are exact in a JSON number */
}

static void poll_disk(struct disk_work *w)
{
	struct depot *media = w->arg;
	struct disk *disk = media->lanes->disk[0];
	uint64_t free_bytes, total;

	media->readonly = faccessat(media->lanes->staging, ".", W_OK, 0) != 0;
	media->folder = media->bucket ? 0 : directory_fingerprint(media->lanes);
	/* On failure, keep the previous values. Uploads will report the error. */
	if (disk->ops->space(disk, &free_bytes, &total, NULL))
		return;
	media->left = free_bytes;
	media->total = total;
}

static void on_disk_polled(struct disk_work *w)
{
	struct depot *media = w->arg;
	const struct level_config c = { .warn = (unsigned)media->conf->disk.warn,
					.refuse = (unsigned)media->conf->disk.refuse,
					.readonly = (unsigned)media->conf->disk.readonly,
					.reserve = media->conf->disk.reserve };
	enum level previous = media->level;

	media->looking = false;
	if (!media->total)
		return;
	media->level = level_of(&c, previous, media->left, media->total);
	metric_set(M_MEDIA_DISK_FREE, media->left);
	if (media->level != previous)
		log_event(media->level >= LEVEL_REFUSE ? LOG_ERROR : LOG_WARN,
			  "media_disk_pressure", "level=%s was=%s free=%" PRIu64 " total=%" PRIu64,
			  level_name(media->level), level_name(previous), media->left,
			  media->total);
}

bool depot_has_room(const struct depot *media)
{
	return media->level < LEVEL_REFUSE;
}

bool depot_url(const struct depot *media, const char *name, uint32_t seconds, struct buf *out)
{
	struct media_store *s = media->origin_store;

	if (!s || !media->site)
		return s && s->ops->url(s, name, seconds, out);
	site_url(media->site, name, clock_wall_ms(media->clock) / 1000 + seconds, out);
	return true;
}

bool depot_has_url(const struct depot *media, const char *name)
{
	struct buf unused = BUF_INIT;
	bool has = media->site || depot_url(media, name, 1, &unused);

	buf_release(&unused);
	return has;
}

int depot_reload(struct depot *media, struct err *e)
{
	if (media->bucket && s3_reload(media->store, e))
		return err_wrap(e, "media.store");
	if (media->origin_bucket && s3_reload(media->origin_store, e))
		return err_wrap(e, "media.origin");
	return media->site ? site_reload(media->site, e) : 0;
}

static struct depot *service_new(struct node *node, struct clock *clock, const struct conf *conf)
{
	struct depot *media = xcalloc(1, sizeof *media);

	media->node = node;
	media->clock = clock;
	media->conf = conf;
	media->look = (struct disk_work){ .run = poll_disk, .done = on_disk_polled, .arg = media };
	return media;
}

static void start_background_work(struct depot *media, const struct origin_config *o)
{
	struct origin_config cfg = *o;

	cfg.tries = (unsigned)media->conf->media.origin_max_attempts;
	media->store = o->from;
	media->origin_store = o->to;
	media->collector = collector_new(media);
	media->origin = origin_new(&cfg);
}

struct depot *depot_over(const struct conf *conf, const struct origin_config *o)
{
	struct depot *media = service_new(o->node, o->clock, conf);

	start_background_work(media, o);
	return media;
}

void depot_part(struct depot *media, bool node_closed)
{
	if (node_closed)
		media->node = NULL;
	collector_stop(media->collector);
	collector_free(media->collector);
	origin_free(media->origin);
	free(media);
}

static int open_bucket(struct depot *media, const char *location, void *loop,
		       const uint8_t cluster_id[16], struct media_store **out, struct err *e)
{
	return s3_open(out, location, loop, media->lanes, cluster_id, media->clock, &rand_real, e);
}

static int open_store(struct depot *media, void *loop, const uint8_t cluster_id[16],
		      struct media_store **out, struct err *e)
{
	const char *location = media->conf->media.store;
	int rv;

	if (!*location) {
		*out = folder_store(media->lanes);
		return 0;
	}
	media->bucket = s3_is_place(location);
	rv = media->bucket ?
		     open_bucket(media, location, loop, cluster_id, out, e) :
		     err_set(e, ERR_CONFIG, "%s: expected s3://BUCKET/PREFIX?key=FILE", location);
	return rv ? err_wrap(e, "media.store") : 0;
}

static int open_published(struct depot *media, const char *path, void *loop,
			  const uint8_t cluster_id[16], struct media_store **out, struct err *e)
{
	int rv = lanes_open(&media->origin_lanes, loop, path, cluster_id, e);

	if (!rv)
		rv = lanes_publish(media->origin_lanes, e);
	if (!rv)
		*out = folder_published(media->origin_lanes);
	return rv;
}

static int open_origin(struct depot *media, void *loop, const uint8_t cluster_id[16],
		       struct media_store **out, struct err *e)
{
	const char *location = media->conf->media.origin, *url = media->conf->media.origin_url;
	int rv;

	if (!*location)
		return 0;
	media->origin_bucket = s3_is_place(location);
	rv = media->origin_bucket ? open_bucket(media, location, loop, cluster_id, out, e) :
				    open_published(media, location, loop, cluster_id, out, e);
	if (rv)
		return err_wrap(e, "media.origin");
	return *url ? site_open(&media->site, url, media->conf->media.origin_key,
				media->conf->media.origin_key_id, media->origin_bucket, e) :
		      0;
}

int depot_open(struct depot **out, void *loop, struct node *node, struct clock *clock,
	       const struct conf *conf, struct err *e)
{
	struct origin_config o = { .node = node, .clock = clock };
	struct depot *media;
	uint8_t cluster_id[16];
	char *path;
	int rv;

	*out = NULL;
	if (!conf->media.path[0] && !conf->media.store[0] && conf->n_peers > 1)
		return 0;
	media = service_new(node, clock, conf);
	media->own_folder = !conf->media.path[0] && conf->n_peers > 1;
	conf_cluster_id(conf, cluster_id);
	path = conf->media.path[0] ? xstrdup(conf->media.path) :
				     xasprintf("%s/media", conf->node.data);
	rv = lanes_open(&media->lanes, loop, path, cluster_id, e);
	free(path);
	if (!rv) {
		rv = open_store(media, loop, cluster_id, &o.from, e);
		if (rv)
			lanes_close(media->lanes);
	}
	if (rv) {
		free(media);
		return rv;
	}
	o.lanes = media->lanes;
	rv = open_origin(media, loop, cluster_id, &o.to, e);
	start_background_work(media, &o);
	if (rv) {
		depot_close(media);
		return rv;
	}
	*out = media;
	return 0;
}

void depot_close(struct depot *media)
{
	if (!media)
		return;
	collector_stop(media->collector);
	origin_free(media->origin);
	if (media->bucket)
		s3_stop(media->store);
	if (media->origin_bucket && media->origin_store)
		s3_stop(media->origin_store);
	lanes_close(media->lanes);
	if (media->origin_lanes)
		lanes_close(media->origin_lanes);
	collector_free(media->collector);
	media->store->ops->close(media->store);
	if (media->origin_store)
		media->origin_store->ops->close(media->origin_store);
	site_free(media->site);
	free(media);
}

void depot_tick(struct depot *media, uint64_t now_ms)
{
	if (media->lanes && media->look_ms <= now_ms && !media->looking) {
		media->look_ms = now_ms + DISK_POLL_MS;
		media->looking = true;
		lanes_work(media->lanes, "00", &media->look);
	}
	collector_tick(media->collector, now_ms);
}

uint64_t depot_deadline_ms(const struct depot *media)
{
	uint64_t ms = collector_deadline_ms(media->collector);

	return media->lanes && media->look_ms < ms ? media->look_ms : ms;
}
