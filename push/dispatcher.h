/* Connects the push consumer, which decides when to notify a device (push/consumer.h), to the
 * providers that deliver notifications (push/push.h). */
#ifndef QUIPU_PUSH_DISPATCHER_H
#define QUIPU_PUSH_DISPATCHER_H

struct conf;
struct node;
struct push;
struct push_dispatcher;

/* Starts sending notifications for the shards that `node` leads. Borrows `node` and `push`.
 * Returns NULL if no provider is configured; due notifications then remain in the log. */
struct push_dispatcher *push_dispatcher_start(struct node *node, struct push *push,
					      const struct conf *c);
/* Cancels the notifications in flight and frees the dispatcher. Accepts NULL. */
void push_dispatcher_stop(struct push_dispatcher *d);

#endif
