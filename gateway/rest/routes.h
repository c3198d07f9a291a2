/* Registers the parts of the REST API with an HTTP server. Each rest_add_*() function is defined
 * next to its handlers, and borrows its pointer arguments until http_close(). */
#ifndef QUIPU_GATEWAY_REST_ROUTES_H
#define QUIPU_GATEWAY_REST_ROUTES_H

#include "gateway/http/server.h"

struct media_service;
struct auto_accept;
struct push;
struct registration;
struct gateway_loops;

/* The implementation of http_env.authorize. */
void rest_authorize(struct http_req *r);

/* gateway_open() registers the following routes. */

void rest_add_websocket(struct http *h, struct gateway_loops *loops);
void rest_add_messages(struct http *h, struct auto_accept *auto_accept);
void rest_add_contacts(struct http *h, struct auto_accept *auto_accept);
void rest_add_account(struct http *h, struct registration *registration);
void rest_add_backup(struct http *h);
void rest_add_replay(struct http *h);
void rest_add_register(struct http *h, struct registration *registration);
void rest_add_discovery(struct http *h, struct registration *registration);
void rest_add_server_info(struct http *h, struct registration *registration);
void rest_add_tokens(struct http *h);
void rest_add_jwks(struct http *h);
void rest_add_link(struct http *h);
void rest_add_devices(struct http *h, struct rand *rand);
void rest_add_keys(struct http *h);
void rest_add_groups(struct http *h);
void rest_add_transparency(struct http *h, struct registration *registration);
void rest_add_audit(struct http *h, const struct registration *registration);
void rest_add_message_proof(struct http *h);
/* Fails if the settings of the TURN servers are invalid. */
int rest_add_calls(struct http *h, const struct conf *conf, struct err *e);

/* Reads the log key, generating it if necessary. Returns 0, an error of key_file_load(), or
 * ERR_CONFIG if a cluster has none configured. */
struct sign_key;
int transparency_load_key(struct sign_key *key, const struct conf *conf, struct rand *rand,
			  struct err *e);

/* The program registers the following routes, because it owns the services behind them. */

/* `media` is NULL if media is disabled; the routes then respond with an error. */
void rest_add_media(struct http *h, struct media_service *media, struct io_context *io,
		    const struct conf *conf);
void rest_add_push(struct http *h, struct push *push);

#define READINESS_DETAIL_MAX 160

enum readiness {
	READINESS_OK,
	READINESS_DRAINING,
	READINESS_DISK_REJECTED,  /* peers have recorded a different disk ID for this node */
	READINESS_WRONG_KEY,	  /* gateway/routing/key_check.h */
	READINESS_WORKER_REFUSED, /* by the log nodes, as after a revocation */
	READINESS_DEGRADED,	  /* consensus/health/node_health.h */
	READINESS_NO_LEADER,
};

/* Supplies the state of the process to /readyz and /metrics. */
struct health_source {
	/* Fills `detail` for a rejected disk, a refused worker and a degraded node. */
	enum readiness (*readiness)(void *arg, char detail[READINESS_DETAIL_MAX]);
	void (*update_gauges)(void *arg);
	void *arg;
};

void rest_add_system(struct http *h, struct health_source *health);

#endif
