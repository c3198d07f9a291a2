/* The read-only Kafka port (docs/reference/kafka.md). It shares the gateway's router, auditor
 * gate, scheduler and connection limits, and closes its connections when the gateway drains.
 *
 * All functions run on the gateway's event loop. */
#ifndef QUIPU_GATEWAY_KAFKA_PORT_H
#define QUIPU_GATEWAY_KAFKA_PORT_H

#include "base/server/conf.h"

struct gateway;
struct kafka_port;
struct node;
struct tls_ctx;

/* Listens on kafka.listen. If that is empty, the port only tells its peers so. Borrows the
 * arguments until kafka_port_close(). An error names the setting or file at fault. */
int kafka_port_open(struct kafka_port **out, struct gateway *gateway, struct node *node,
		    const struct conf *conf, struct err *e);
/* Closes all connections. Call before closing the gateway and the node. Accepts NULL. */
void kafka_port_close(struct kafka_port *port);

/* Writes the responses of this loop iteration to the sockets. Call it after node_poll(). */
void kafka_port_flush(struct kafka_port *port);
/* Call it at least once per second. */
void kafka_port_tick(struct kafka_port *port, uint64_t now_ms);

/* Reads kafka.tls_cert and kafka.tls_key. Sets *out to NULL if they are not set, or on error. */
int kafka_port_load_tls(struct tls_ctx **out, const struct conf *conf, struct err *e);
/* Takes ownership of `tls`, and uses it for new connections. */
void kafka_port_set_tls(struct kafka_port *port, struct tls_ctx *tls);

#endif
