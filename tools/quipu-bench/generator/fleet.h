/* The load generator's client: a fleet of simulated devices on one epoll loop.
 *
 * It competes for CPU with the servers that it measures, so it avoids the client library. It
 * has no store, shares one read buffer and batches writes. It still follows
 * docs/reference/protocol.md: the send window, `after` ordering, retries with the same sequence
 * number and message ID, and resuming from a cursor.
 *
 *           connect         HTTP 101         welcome          caught_up
 *  BACKOFF --------> UPGRADE -------> HELLO --------> CATCHUP ---------> LIVE
 *
 * After a disconnect, a device returns to BACKOFF, connects to the next gateway and resends its
 * unacknowledged messages. Callbacks may send, but must not release a device. A fleet belongs
 * to one thread. */
#ifndef QUIPU_TOOLS_QUIPU_BENCH_GENERATOR_FLEET_H
#define QUIPU_TOOLS_QUIPU_BENCH_GENERATOR_FLEET_H

#include "base/crypto/tls.h"
#include "base/list.h"
#include "base/proto/wire.h"
#include "base/proto/wsframe.h"
#include "base/rand.h"
#include "base/server/hist.h"

#include <netinet/in.h>

#define DEVICE_SEND_WINDOW 32 /* the protocol's limit on unacknowledged sends */
#define FLEET_GATEWAYS_MAX 16
#define FLEET_CONNECTING_MAX 128 /* devices connecting at the same time */
#define FLEET_READ_BYTES (256u << 10)
#define FLEET_PING_S 45		   /* gateways close connections that are idle for 150 s */
#define FLEET_RETRY_MS 50	   /* delay after a retryable error */
#define FLEET_ACK_TIMEOUT_MS 25000 /* gateways normally respond within 10 s */
#define FLEET_BACKOFF_MIN_MS 20
#define FLEET_BACKOFF_MAX_MS 1000

enum fleet_device_state {
	DEVICE_OFF,
	DEVICE_BACKOFF,
	DEVICE_UPGRADE,
	DEVICE_HELLO,
	DEVICE_CATCHUP,
	DEVICE_LIVE
};

/* A send that is waiting for its ack. */
struct pending_send {
	uint64_t seq;	   /* the device's send counter */
	uint64_t after;	   /* seq of the previous send to the same recipient, or 0 */
	uint64_t to;	   /* recipient account or group */
	uint64_t seen;	   /* the device's Lamport clock when the send started */
	uint64_t start_us; /* time of the first attempt */
	uint64_t retry_us; /* time of the next retry; 0 while awaiting a response */
	uint64_t sent_us;  /* time of the latest attempt */
	uint64_t tag;	   /* chosen by the caller; second half of the message ID */
	const void *body;
	uint32_t len, attempts;
	bool pending;
};

struct fleet_device {
	struct fleet *fleet;
	struct list all;   /* link in fleet.all */
	struct list dirty; /* linked while there is output to flush */
	struct list wait;  /* linked while a connect, retry or recv frame is scheduled */
	uint64_t wake_us;  /* when that work is due */
	int fd;
	enum fleet_device_state state;
	unsigned gateway;  /* index into fleet.gateways */
	unsigned attempts; /* connection failures since the device was last live */
	uint64_t account;
	uint32_t device;
	char *token;
	uint64_t connect_us; /* time of the last connection attempt */
	uint64_t write_us;   /* time of the last write */
	bool writable;	     /* EPOLLOUT is enabled */
	bool was_live;
	/* Sending. */
	struct pending_send ring[DEVICE_SEND_WINDOW]; /* indexed by seq % DEVICE_SEND_WINDOW */
	uint64_t next_seq, low_seq; /* low_seq is the oldest pending send, or next_seq */
	uint64_t clock;		    /* highest Lamport timestamp received */
	uint64_t last_to_seq;	    /* for the caller: seq of its last send, to pass as `after` */
	uint32_t gepoch;	    /* group epoch when sending to a group, otherwise 0 */
	unsigned in_flight;
	/* Receiving. */
	uint64_t cursor, acked_cursor; /* last record received; last one acknowledged */
	bool no_recv;		       /* do not acknowledge deliveries */
	struct ws_reader ws;
	struct buf out;
	struct tls *tls;      /* NULL without TLS */
	struct buf encrypted; /* with TLS, written to the socket instead of `out` */
	size_t out_at;	      /* bytes of that buffer already written */
	struct buf header;    /* partial HTTP response header */
	char accept[29];      /* expected value of Sec-WebSocket-Accept */
	void *arg;
};

struct fleet_stats {
	uint64_t acks, dups, retries, reconnects, delivered, redelivered;
	uint64_t rejected; /* permanent errors and undecodable frames */
	uint64_t gaps;	   /* deliveries that skipped an inbox number */
	uint64_t bytes_out, reads, writes;
	char last_error[200]; /* the latest error or disconnect */
};

struct fleet {
	int epoll;
	unsigned window; /* each device's receive window, in messages */
	struct sockaddr_in gateways[FLEET_GATEWAYS_MAX];
	char names[FLEET_GATEWAYS_MAX][64]; /* host:port of each gateway */
	unsigned n_gateways;
	struct list all, dirty, wait; /* lists of devices; see struct fleet_device */
	struct list connect_queue; /* devices held back by FLEET_CONNECTING_MAX, linked by `wait` */
	struct tls_ctx *tls;	   /* NULL without TLS */
	struct buf decrypted;	   /* shared, like `in` */
	unsigned connecting, live, n_devices;
	uint64_t now_us;	     /* monotonic time of the current loop iteration */
	uint64_t tick_us, second_us; /* last run of the timers; last check for timeouts */
	uint8_t *in;		     /* shared read buffer of FLEET_READ_BYTES */
	struct buf scratch;	     /* for encoding one frame */
	struct rand rand;	     /* for WebSocket masks and backoff jitter */
	uint8_t nonce[8];	     /* first half of every message ID in this run */
	struct fleet_stats stats;
	/* Optional callbacks. on_ack() receives a NULL frame if the send was rejected. */
	void (*edit_send)(struct fleet_device *dev, struct wire *w); /* called before encoding */
	void (*on_live)(struct fleet_device *dev);
	void (*on_ack)(struct fleet_device *dev, struct pending_send *s, const struct wire *w);
	void (*on_deliver)(struct fleet_device *dev, const struct wire *w);
	void (*on_page)(struct fleet_device *dev, const struct wire *w);
	void *arg;
};

/* Returns monotonic time in microseconds. */
uint64_t bench_now_us(void);

/* Initializes an empty fleet. `gateways` is a comma-separated list of host:port, and `window`
 * is each device's receive window. Returns 0 or an ERR_* code. */
int fleet_init(struct fleet *f, const char *gateways, unsigned window, struct err *e);

/* Makes later connections use TLS, unless `ca` is NULL. The certificate of each gateway must be
 * issued for its IP address by a CA in the file `ca`. Returns 0 or an ERR_* code. */
int fleet_use_tls(struct fleet *f, const char *ca, struct err *e);

/* Releases the fleet. All of its devices must have been released. */
void fleet_release(struct fleet *f);

/* Runs one iteration of the event loop, waiting at most `ms` milliseconds. */
void fleet_poll(struct fleet *f, int ms);

/* Sleeps until a connection has an event or bench_now_us() reaches `until_us`. Unlike the
 * timeout of fleet_poll(), the deadline is not rounded to milliseconds. */
void fleet_sleep(struct fleet *f, uint64_t until_us);

/* Polls until `n` devices are live. Returns false after `ms` milliseconds. */
bool fleet_wait_live(struct fleet *f, unsigned n, unsigned ms);

/* Adds a disconnected device, taking ownership of `token`. `gateway`, modulo the number of
 * gateways, selects the first one to connect to. */
void device_init(struct fleet_device *dev, struct fleet *f, uint64_t account, uint32_t device,
		 char *token, unsigned gateway);

/* Schedules the connection. The device reconnects until it is released. */
void device_connect(struct fleet_device *dev);
void device_release(struct fleet_device *dev);

static inline bool device_can_send(const struct fleet_device *dev)
{
	return dev->next_seq - dev->low_seq < DEVICE_SEND_WINDOW;
}
/* Starts a send and returns its sequence number. `after` is that of the previous send to `to`,
 * or 0. `body` must stay valid until on_ack(). Requires device_can_send(). */
uint64_t device_send(struct fleet_device *dev, uint64_t to, uint64_t after, const void *body,
		     uint32_t len, uint64_t tag);

/* Requests up to `limit` inbox records after `cursor`. on_page() receives the response. */
void device_request_page(struct fleet_device *dev, uint64_t id, uint64_t cursor, unsigned limit);

/* Extracts the tag from a message ID. Returns false if this run did not send the message. */
bool fleet_parse_tag(const struct fleet *f, struct wire_bytes mid, uint64_t *tag);

/* Internal: implemented in fleet.c. */
void fleet_mark_dirty(struct fleet_device *dev);
void fleet_schedule(struct fleet_device *dev, uint64_t at_us);
void device_connection_lost(struct fleet_device *dev, const char *reason);

/* Internal: implemented in fleet_device.c. */
void device_handle_message(struct fleet_device *dev, const struct ws_message *m);
void device_send_hello(struct fleet_device *dev);
void device_send_ping(struct fleet_device *dev);
void device_tick(struct fleet_device *dev);

#endif
