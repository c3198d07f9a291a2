/* The events that services raise in fsm->events while they apply a batch. An event prompts code
 * outside the state machine, usually a consumer, to check the state. Events are not persisted. */
#ifndef QUIPU_SERVICES_EVENTS_H
#define QUIPU_SERVICES_EVENTS_H

enum service_event {
	EVENT_DEVICE_REMOVED = 1 << 0,	    /* ends its subscription; needs fsm_raise() */
	EVENT_FANOUT_DUE = 1 << 1,	    /* a record must be copied to other shards */
	EVENT_PUSH_DUE = 1 << 2,	    /* a record may need a push notification */
	EVENT_PUSH_REQUEUED = 1 << 3,	    /* dead letters were queued for another attempt */
	EVENT_ORIGIN_QUEUE = 1 << 4,	    /* the queue of the CDN origin changed */
	EVENT_CHECKPOINT = 1 << 5,	    /* a signed checkpoint was stored */
	EVENT_RENEWAL_DUE = 1 << 14,	    /* a signed cut needs a new checkpoint */
	EVENT_DEVICE_ADDED = 1 << 6,	    /* may end subscriptions; needs fsm_raise() */
	EVENT_KEYLOG_QUEUED = 1 << 8,	    /* a label waits for the key log */
	EVENT_KEYLOG_GREW = 1 << 13,	    /* an entry was appended to the key log */
	EVENT_CONSUMERS_INHERITED = 1 << 9, /* an added shard has received the consumers */
	EVENT_PRESENCE = 1 << 12,	    /* contacts, settings or the last-seen time changed */
};

#endif
