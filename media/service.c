/* Opens the media stores, starts the garbage collector and the CDN origin consumer, and
 * monitors the free space of the media directory. */
#include "base/alloc.h"
#include "base/crypto/hash.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/runtime/subsystem.h"
#include "media/cdn/origin.h"
#include "media/cdn/signed_url.h"
#include "media/gc.h"
#include "media/s3/s3.h"
#include "media/service.h"
#include "media/store/store_fs.h"

#include <inttypes.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#define DISK_POLL_MS 2000

/* Identifies the directory by the inode and modification time of media.id, so that nodes can
 * verify that they share it. The file's content would be the same in separate directories. */
static uint64_t directory_fingerprint(const struct io_workers *workers)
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
	struct media_service *media = w->arg;
	struct disk *disk = media->workers->disk[0];
	uint64_t free_bytes, total;

	media->polled.readonly = faccessat(media->workers->staging, ".", W_OK, 0) != 0;
	media->polled.directory_id = media->bucket ? 0 : directory_fingerprint(media->workers);
	/* On failure, keep the previous values. Uploads will report the error. */
	if (disk->ops->space(disk, &free_bytes, &total, NULL))
		return;
	media->polled.free_bytes = free_bytes;
	media->polled.total_bytes = total;
}

static void on_disk_polled(struct disk_work *w)
{
	struct media_service *media = w->arg;
	const struct disk_pressure_config c = { .warn = (unsigned)media->conf->disk.warn,
						.refuse = (unsigned)media->conf->disk.refuse,
						.readonly = (unsigned)media->conf->disk.readonly,
						.reserve = media->conf->disk.reserve };
	enum disk_pressure previous = media->disk_pressure;

	media->polling = false;
	media->disk_status = media->polled;
	if (!media->disk_status.total_bytes)
		return;
	media->disk_pressure = disk_pressure_compute(&c, previous, media->disk_status.free_bytes,
						     media->disk_status.total_bytes);
	metric_set(M_MEDIA_DISK_FREE, media->disk_status.free_bytes);
	metric_set(M_MEDIA_DISK_PRESSURE, media->disk_pressure);
	if (media->disk_pressure != previous)
		log_event(media->disk_pressure >= PRESSURE_REFUSE ? LOG_ERROR : LOG_WARN,
			  "media_disk_pressure",
			  "pressure=%s previous=%s free=%" PRIu64 " total=%" PRIu64,
			  disk_pressure_name(media->disk_pressure), disk_pressure_name(previous),
			  media->disk_status.free_bytes, media->disk_status.total_bytes);
}

bool media_service_has_space(const struct media_service *media)
{
	return media->disk_pressure < PRESSURE_REFUSE;
}

bool media_service_url(const struct media_service *media, const char *name, uint32_t seconds,
		       struct buf *out)
{
	struct media_store *s = media->origin_store;

	if (!s || !media->url_signer)
		return s && s->ops->url(s, name, seconds, out);
	url_signer_sign(media->url_signer, name, clock_wall_ms(media->clock) / 1000 + seconds, out);
	return true;
}

bool media_service_has_url(const struct media_service *media, const char *name)
{
	struct buf unused = BUF_INIT;
	bool has = media->url_signer || media_service_url(media, name, 1, &unused);

	buf_release(&unused);
	return has;
}

int media_service_reload(struct media_service *media, struct err *e)
{
	if (media->bucket && s3_reload(media->store, e))
		return err_wrap(e, "media.store");
	if (media->origin_bucket && s3_reload(media->origin_store, e))
		return err_wrap(e, "media.origin");
	return media->url_signer ? url_signer_reload(media->url_signer, e) : 0;
}

static struct media_service *service_new(struct node *node, struct clock *clock,
					 const struct conf *conf)
{
	struct media_service *media = xcalloc(1, sizeof *media);

	media->node = node;
	media->clock = clock;
	media->conf = conf;
	media->disk_poll =
		(struct disk_work){ .run = poll_disk, .done = on_disk_polled, .arg = media };
	return media;
}

static void start_background_work(struct media_service *media, const struct origin_config *o)
{
	struct origin_config cfg = *o;

	cfg.max_attempts = (unsigned)media->conf->media.origin_max_attempts;
	media->store = o->from;
	media->origin_store = o->to;
	media->gc = media_gc_new(media);
	if (!node_is_worker(media->node))
		media->origin = origin_new(&cfg);
}

struct media_service *media_service_attach(const struct conf *conf, const struct origin_config *o)
{
	struct media_service *media = service_new(o->node, o->clock, conf);

	start_background_work(media, o);
	return media;
}

void media_service_detach(struct media_service *media, bool node_closed)
{
	if (node_closed)
		media->node = NULL;
	media_gc_stop(media->gc);
	media_gc_free(media->gc);
	origin_free(media->origin);
	free(media);
}

static int open_bucket(struct media_service *media, const char *location, void *loop,
		       const uint8_t cluster_id[16], struct media_store **out, struct err *e)
{
	return s3_open(out, location, loop, media->workers, cluster_id, media->clock, &rand_real,
		       e);
}

static int open_store(struct media_service *media, void *loop, const uint8_t cluster_id[16],
		      struct media_store **out, struct err *e)
{
	const char *location = media->conf->media.store;
	int rv;

	if (!*location) {
		*out = store_fs_new(media->workers);
		return 0;
	}
	media->bucket = s3_is_url(location);
	rv = media->bucket ?
		     open_bucket(media, location, loop, cluster_id, out, e) :
		     err_set(e, ERR_CONFIG, "%s: expected s3://BUCKET/PREFIX?key=FILE", location);
	return rv ? err_wrap(e, "media.store") : 0;
}

/* Opens an origin that is a directory, whose files a web server publishes. */
static int open_published(struct media_service *media, const char *path, void *loop,
			  const uint8_t cluster_id[16], struct media_store **out, struct err *e)
{
	int rv = io_workers_open(&media->origin_workers, loop, path, cluster_id, e);

	if (!rv)
		rv = io_workers_publish_dir(media->origin_workers, e);
	if (!rv)
		*out = store_fs_new_published(media->origin_workers);
	return rv;
}

static int open_origin(struct media_service *media, void *loop, const uint8_t cluster_id[16],
		       struct media_store **out, struct err *e)
{
	const char *location = media->conf->media.origin, *url = media->conf->media.origin_url;
	int rv;

	if (!*location)
		return 0;
	media->origin_bucket = s3_is_url(location);
	rv = media->origin_bucket ? open_bucket(media, location, loop, cluster_id, out, e) :
				    open_published(media, location, loop, cluster_id, out, e);
	if (rv)
		return err_wrap(e, "media.origin");
	return *url ? url_signer_open(&media->url_signer, url, media->conf->media.origin_key,
				      media->conf->media.origin_key_id, media->origin_bucket, e) :
		      0;
}

int media_service_open(struct media_service **out, void *loop, struct node *node,
		       struct clock *clock, const struct conf *conf, struct err *e)
{
	struct origin_config o = { .node = node, .clock = clock };
	struct media_service *media;
	uint8_t cluster_id[16];
	char *path;
	int rv;

	*out = NULL;
	if (!conf->media.path[0] && !conf->media.store[0] && !conf_is_single_node(conf))
		return 0;
	media = service_new(node, clock, conf);
	/* With a bucket, a worker's media.path may be a volume that no shard leader can see. */
	media->private_staging = node_is_worker(node) ?
					 conf->media.store[0] :
					 !conf->media.path[0] && !conf_is_single_node(conf);
	conf_cluster_id(conf, cluster_id);
	path = conf->media.path[0] ? xstrdup(conf->media.path) :
				     xasprintf("%s/media", conf->node.data);
	rv = io_workers_open(&media->workers, loop, path, cluster_id, e);
	free(path);
	if (!rv) {
		rv = open_store(media, loop, cluster_id, &o.from, e);
		if (rv)
			io_workers_close(media->workers);
	}
	if (rv) {
		free(media);
		return rv;
	}
	o.workers = media->workers;
	rv = open_origin(media, loop, cluster_id, &o.to, e);
	start_background_work(media, &o);
	if (rv) {
		media_service_close(media);
		return rv;
	}
	*out = media;
	return 0;
}

void media_service_close(struct media_service *media)
{
	if (!media)
		return;
	media_gc_stop(media->gc);
	origin_free(media->origin);
	if (media->bucket)
		s3_stop(media->store);
	if (media->origin_bucket && media->origin_store)
		s3_stop(media->origin_store);
	io_workers_close(media->workers);
	if (media->origin_workers)
		io_workers_close(media->origin_workers);
	media_gc_free(media->gc);
	media->store->ops->close(media->store);
	if (media->origin_store)
		media->origin_store->ops->close(media->origin_store);
	url_signer_free(media->url_signer);
	free(media);
}

void media_service_tick(struct media_service *media, uint64_t now_ms)
{
	if (media->workers && media->next_poll_ms <= now_ms && !media->polling) {
		media->next_poll_ms = now_ms + DISK_POLL_MS;
		media->polling = true;
		/* Any object name will do: it only selects the worker. */
		io_workers_submit(media->workers, "00", &media->disk_poll);
	}
	media_gc_tick(media->gc, now_ms);
}

uint64_t media_service_deadline_ms(const struct media_service *media)
{
	uint64_t ms = media_gc_deadline_ms(media->gc);

	return media->workers && media->next_poll_ms < ms ? media->next_poll_ms : ms;
}
