/* The media service of a node: its stores, garbage collector and CDN origin.
 *
 * An upload first commits a metadata row (command.h). Its bytes are then staged (upload.h),
 * verified and moved into the store, and a second command makes the object final. After a crash
 * at any step the client can resume, and the garbage collector (gc.h) deletes abandoned
 * uploads.
 *
 * Call every function from the node's event loop. */
#ifndef QUIPU_MEDIA_SERVICE_H
#define QUIPU_MEDIA_SERVICE_H

#include "base/clock.h"
#include "base/server/conf.h"
#include "consensus/runtime/disk_pressure.h"
#include "media/store/io_workers.h"
#include "media/store/store.h"

struct media_gc;
struct node;
struct origin;
struct origin_config;
struct url_signer;

struct media_disk_status {
	uint64_t free_bytes, total_bytes;
	bool readonly; /* the staging directory is not writable */
	/* Equal on all nodes that share the directory. 0 if it is unknown or need not be
	 * shared. */
	uint64_t directory_id;
};

struct media_service {
	struct io_workers *workers; /* NULL in the simulator, which has no staging directory */
	struct media_store *store;
	bool bucket;			   /* `store` is an S3 bucket */
	bool private_staging;		   /* other processes may not see the staged files */
	struct io_workers *origin_workers; /* set if the origin is a directory */
	struct media_store *origin_store;  /* NULL if no origin is configured */
	bool origin_bucket;		   /* origin_store is an S3 bucket */
	struct origin *origin;		   /* the consumer that updates origin_store */
	struct url_signer *url_signer;	   /* NULL unless media.origin_url is set */
	struct node *node;
	struct clock *clock;
	const struct conf *conf;
	struct media_gc *gc;
	enum disk_pressure disk_pressure;     /* disk pressure of the media directory */
	struct media_disk_status disk_status; /* at the last poll */
	uint64_t next_poll_ms;		      /* time of the next poll */
	bool polling;
	struct media_disk_status polled; /* belongs to the I/O thread while `polling` is set */
	struct disk_work disk_poll;
};

/* Opens the service. `loop` is a uv_loop_t, and all arguments are borrowed until it is closed.
 * Returns 0, or a configuration or I/O error. A cluster of several nodes needs shared storage:
 * without media.path or media.store, media is disabled and *out is NULL. */
int media_service_open(struct media_service **out, void *loop, struct node *node,
		       struct clock *clock, const struct conf *conf, struct err *e);

/* Reloads the S3 credentials and the URL signing key. A key that fails to load keeps its
 * previous value. */
int media_service_reload(struct media_service *media, struct err *e);

/* Frees the service, which may be NULL. The caller must have ended its uploads and store calls. */
void media_service_close(struct media_service *media);

/* Creates a service on the caller's stores, without a staging directory, for the simulator.
 * max_attempts is taken from `conf`. */
struct media_service *media_service_attach(const struct conf *conf, const struct origin_config *o);

/* Frees a service that media_service_attach() created. */
void media_service_detach(struct media_service *media, bool node_closed);

/* Runs periodic work. Call it at the monotonic time media_service_deadline_ms(). */
void media_service_tick(struct media_service *media, uint64_t now_ms);
uint64_t media_service_deadline_ms(const struct media_service *media);

/* Appends a URL for downloading the object from the CDN origin, valid for `seconds`. Returns
 * false if only gateways serve objects. */
bool media_service_url(const struct media_service *media, const char *name, uint32_t seconds,
		       struct buf *out);

/* Returns true if media_service_url() would succeed, without the cost of an RSA signature. */
bool media_service_has_url(const struct media_service *media, const char *name);

/* Returns true if the disk pressure allows new uploads. */
bool media_service_has_space(const struct media_service *media);

#endif
