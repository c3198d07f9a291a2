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
#include "base/conf.h"
#include "consensus/disk_pressure.h"
#include "media/store/io_workers.h"
#include "media/store/store.h"

struct collector;
struct node;
struct origin;
struct origin_config;
struct site;

struct depot {
	struct lanes *lanes; /* NULL in the simulator, which has no staging directory */
	struct media_store *store;
	bool bucket;			  /* `store` is an S3 bucket */
	bool own_folder;		  /* each node has its own staging directory */
	struct lanes *origin_lanes;	  /* set if the origin is a directory */
	struct media_store *origin_store; /* NULL if no origin is configured */
	bool origin_bucket;
	struct origin *origin; /* the consumer that updates origin_store */
	struct site *site;     /* NULL unless media.origin_url is set */
	struct node *node;
	struct clock *clock;
	const struct conf *conf;
	struct collector *collector;
	enum level level;     /* disk pressure of the media directory */
	uint64_t left, total; /* at the last poll */
	uint64_t look_ms;     /* time of the next poll */
	bool looking;
	bool readonly; /* the staging directory is not writable */
	/* Equal on all nodes that share the directory. 0 if it is unknown or need not be
	 * shared. */
	uint64_t folder;
	struct disk_work look;
};

/* Opens the service. `loop` is a uv_loop_t, and all arguments are borrowed until it is closed.
 * Returns 0, or a configuration or I/O error. A cluster of several nodes needs shared storage:
 * without media.path or media.store, media is disabled and *out is NULL. */
int depot_open(struct depot **out, void *loop, struct node *node, struct clock *clock,
	       const struct conf *conf, struct err *e);

/* Reloads the S3 credentials and the URL signing key. A key that fails to load keeps its
 * previous value. */
int depot_reload(struct depot *media, struct err *e);

/* Frees the service, which may be NULL. The caller must have ended its uploads and store calls. */
void depot_close(struct depot *media);

/* Creates a service on the caller's stores, without a staging directory, for the simulator.
 * max_attempts is taken from `conf`. */
struct depot *depot_over(const struct conf *conf, const struct origin_config *o);

/* Frees a service that media_service_attach() created. */
void depot_part(struct depot *media, bool node_closed);

/* Runs periodic work. Call it at the monotonic time media_service_deadline_ms(). */
void depot_tick(struct depot *media, uint64_t now_ms);
uint64_t depot_deadline_ms(const struct depot *media);

/* Appends a URL for downloading the object from the CDN origin, valid for `seconds`. Returns
 * false if only gateways serve objects. */
bool depot_url(const struct depot *media, const char *name, uint32_t seconds, struct buf *out);

/* Returns true if media_service_url() would succeed, without the cost of an RSA signature. */
bool depot_has_url(const struct depot *media, const char *name);

/* Returns true if the disk pressure allows new uploads. */
bool depot_has_room(const struct depot *media);

#endif
