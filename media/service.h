/* What people upload: uploads on their way, finished objects, and who collects what is
 * over.  Rows in the owners' shards say what there is (media/command.h); the bytes lie in
 * one folder that all nodes share (media/store/io_workers.h), or finished ones in a bucket (media/store/store.h).
 *
 *	CREATE row -> bytes (upload.h) -> digest -> store -> FINISH row -> answer
 *
 * Whatever dies in between, the client finds its upload where it was, and what nobody comes
 * back for is collected (gc.h). */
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
	struct lanes *lanes; /* NULL: there are no uploads here (the simulator) */
	struct media_store *store;
	bool bucket;			  /* it is one (media/store/s3.h), else the folder's */
	bool own_folder;		  /* other nodes have other ones */
	struct lanes *origin_lanes;	  /* of an origin that is a folder */
	struct media_store *origin_store; /* NULL: there is no origin */
	bool origin_bucket;
	struct origin *origin; /* who brings objects there (media/cdn/origin.h) */
	struct site *site;     /* who gives them there; NULL: at most the store itself */
	struct node *node;
	struct clock *clock;
	const struct conf *conf;
	struct collector *collector;
	enum level level;     /* of the disk that the folder is on */
	uint64_t left, total; /* bytes, at the last look */
	uint64_t look_ms;     /* the next one */
	bool looking;
	bool readonly;	 /* nothing can be written there */
	uint64_t folder; /* which one it is, for all nodes the same; 0: not known, or
				    each may have its own */
	struct disk_work look;
};

/* `conf` has the folder (media.path) and the bucket (media.store); none of them, and several
 * nodes: *out is NULL, for there is nothing that all of them see.  `loop`: uv_loop_t.  All
 * is borrowed until depot_close(). */
int depot_open(struct depot **out, void *loop, struct node *node, struct clock *clock,
	       const struct conf *conf, struct err *e);
/* Keys of the bucket are read again; what is in force stays if they are no good. */
int depot_reload(struct depot *d, struct err *e);
/* No upload is open, and no call of the store. */
void depot_close(struct depot *d);
/* Over stores of the caller's, without a folder for uploads: for the simulator.  `o` has
 * all but the tries.  depot_part() ends it; `gone`: its node was closed already. */
struct depot *depot_over(const struct conf *conf, const struct origin_config *o);
void depot_part(struct depot *d, bool gone);
void depot_tick(struct depot *d, uint64_t now_ms);
uint64_t depot_deadline_ms(const struct depot *d);
/* Append a URL by which whoever has it reads the object at the origin for so long; false:
 * nobody but the gateways gives any. */
bool depot_url(const struct depot *d, const char *name, uint32_t seconds, struct buf *out);
/* Would there be one?  Without signing it, which may take a millisecond. */
bool depot_has_url(const struct depot *d, const char *name);
/* Is there room for new uploads? */
bool depot_has_room(const struct depot *d);

#endif
