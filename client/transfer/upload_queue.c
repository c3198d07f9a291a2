/* Creates, advances and completes pending uploads on behalf of a host. See upload_queue.h. */
#include "client/transfer/upload_queue.h"
#include "client/core/modules.h"

#define ID_RANDOM_BITS 20

/* IDs order the uploads by age, and must be unique before a row exists to reserve them. */
static uint64_t new_upload_id(struct quipu *q)
{
	uint64_t id = clock_wall_ms(q->clock) << ID_RANDOM_BITS |
		      rand_below(q->rand, 1u << ID_RANDOM_BITS);

	return (id & INT64_MAX) | 1;
}

void upload_queue_init(struct quipu *q, struct pending_upload *upload, uint64_t to,
		       const struct content *c, const struct quipu_draft *draft)
{
	*upload = (struct pending_upload){ .id = new_upload_id(q),
					   .to = to,
					   .text = c->text,
					   .mentions = c->mentions,
					   .reply_author = c->ref.sender,
					   .timer_s = c->timer_s,
					   .ttl_s = draft->ttl_s,
					   .original = draft->flags & QUIPU_SEND_ORIGINAL };
	memcpy(upload->mid, c->mid, sizeof c->mid);
	memcpy(upload->reply_mid, c->ref.mid, sizeof c->ref.mid);
}

int upload_queue_check_capacity(struct quipu *q, struct quipu_error *error)
{
	if (pending_upload_count(q->db) < UPLOAD_QUEUE_MAX)
		return QUIPU_OK;
	return core_fail(error, QUIPU_ERR_BUSY, "uploads-full",
			 "cannot send: %d messages are already waiting for uploads",
			 UPLOAD_QUEUE_MAX);
}

void upload_queue_start_file(struct quipu *q, struct tus *tus,
			     const struct pending_upload_file *file)
{
	const struct attachment *a = &file->attachment;

	tus_init(tus, attachment_encrypted_len(a->len), a->digest, file->created ? a->object : NULL,
		 q->rand);
}

bool upload_queue_adopt_object(struct pending_upload_file *file, const struct tus *tus)
{
	uint8_t *object = file->attachment.object;

	if (tus->state == TUS_CREATE ||
	    (file->created && memcmp(object, tus->object, sizeof tus->object) == 0))
		return false;
	memcpy(object, tus->object, sizeof tus->object);
	file->created = true;
	return true;
}

int upload_queue_send(struct quipu *q, const struct pending_upload *upload, uint64_t *message,
		      struct quipu_error *error)
{
	struct content c;
	int rv;

	pending_upload_content(&c, upload);
	rv = timeline_queue(q, upload->to, &c, upload->ttl_s, message, error);
	prim_wipe(&c, sizeof c);
	return rv;
}
