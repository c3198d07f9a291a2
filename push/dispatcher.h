/* Connects the push consumer, which decides when to notify a device (push/consumer.h), to the
 * providers that deliver notifications (push/provider/push.h). */
#ifndef QUIPU_PUSH_DISPATCHER_H
#define QUIPU_PUSH_DISPATCHER_H

struct conf;
struct node;
struct push;
struct push_dispatcher;

/* Starts sending notifications for the shards that `node` leads: to the providers of `push` if it
 * has any, and otherwise through push workers (push/remote.h). While neither exists, due
 * notifications remain in the log. On a worker, starts serving the nodes instead. Borrows `node`
 * and `push`. */
struct push_dispatcher *push_dispatcher_start(struct node *node, struct push *push,
					      const struct conf *c);
/* Returns the sender that the node's consumer uses. Not for workers. */
struct push_sender *push_dispatcher_sender(struct push_dispatcher *d);
/* Returns false while a worker has notifications in flight, which would be repeated if it
 * stopped. */
bool push_dispatcher_is_idle(const struct push_dispatcher *d);
/* Cancels the notifications in flight and frees the dispatcher. Accepts NULL. */
void push_dispatcher_stop(struct push_dispatcher *d);

#endif
