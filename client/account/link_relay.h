/* Exchanges the messages of linking (client/e2ee/account/linking.h) through the server. Users
 * switch between devices and networks meanwhile, so a request that fails is repeated. */
#ifndef QUIPU_CLIENT_ACCOUNT_LINK_RELAY_H
#define QUIPU_CLIENT_ACCOUNT_LINK_RELAY_H

#include "client/account/account.h"
#include "client/e2ee/account/linking.h"
#include "client/quipu_devices.h"

#define LINK_PATH_SIZE 80

/* The first member of the operations on both devices. Their release hook must call
 * link_relay_release(). */
struct link_op {
	struct account_op base;
	struct linking_channel channel;
	struct buf message; /* to send, or as received */
	/* If set, it is called when a message cannot be exchanged, and must end the operation. */
	void (*on_failure)(struct link_op *op, const struct runtime_response *r);
	/* Private to link_relay.c. */
	const char *name;
	uint64_t deadline_us;
	void (*next)(struct link_op *op);
};

/* Send or await the message "offer", "acceptance" or "grant", and then call `next`. They fail the
 * operation with QUIPU_ERR_TIMEOUT if the link request expires first. */
void link_relay_send(struct link_op *op, const char *name, void (*next)(struct link_op *op));
void link_relay_receive(struct link_op *op, const char *name, void (*next)(struct link_op *op));
void link_relay_release(struct runtime_op *op);

/* Sets the channel's code. Returns false after failing the operation. */
bool link_relay_parse_code(struct link_op *op, const char *text);

/* Fails the operation because of an error response about the link request. */
void link_relay_fail(struct runtime_op *op, const struct runtime_response *r);
/* Fails the operation because the received message has caused the error `rv`. */
void link_relay_reject(struct link_op *op, int rv);

/* Writes the URL path of the link request, followed by a separator and a message's name. */
void link_relay_path(const struct link_op *op, const char *separator, const char *name,
		     char path[LINK_PATH_SIZE]);

/* Describes the exchange for the user. Returns false if either name is not fit for display. */
bool link_describe(const struct linking_channel *c, struct quipu_link *link);

#endif
