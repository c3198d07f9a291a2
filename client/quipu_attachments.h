/* libquipu: sending and reading attachments. The conventions of quipu.h apply.
 *
 * Attachments stay on the device, encrypted, until their message is deleted or expires. Photos and
 * audio of up to 16 MiB and other files of up to 4 MiB are downloaded automatically, except from
 * message requests, invitations and blocked accounts, and within daily limits. quipu_sync() waits
 * for that. If storage runs short, it pauses with the warning "storage-low". */
#ifndef QUIPU_CLIENT_QUIPU_ATTACHMENTS_H
#define QUIPU_CLIENT_QUIPU_ATTACHMENTS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

struct quipu;
struct quipu_attachment;
struct quipu_draft;
struct quipu_error;
struct quipu_message;
struct quipu_op;
struct quipu_picture;
struct quipu_sent;

/* Sends a message with 1 to QUIPU_ATTACHMENTS_MAX files. Completes when the files are uploaded and
 * the message is queued. After QUIPU_EVENT_STAGED the upload survives a restart, and repeating
 * the call then joins it. `draft` and `sent` may be NULL. With QUIPU_SEND_DETACHED it
 * completes at that event, with the ID 0, and an upload that fails is tried again in the next run.
 * Otherwise, an upload that fails while no call waits for it becomes a rejected message, which
 * cannot be forwarded.
 *
 * Location, time and camera metadata is removed from photos and videos first, by the programs
 * quipu-image and quipu-video. If that is impossible, the operation fails with QUIPU_ERR_DENIED,
 * unless the draft has QUIPU_SEND_ORIGINAL. Other errors: those of quipu_send(). */
int quipu_send_files(struct quipu *q, uint64_t conversation, const struct quipu_draft *draft,
		     const char *const *paths, size_t n, struct quipu_sent *sent,
		     struct quipu_op *op);

/* A file that the application reads itself. The strings may be NULL. */
struct quipu_file {
	const char *name, *media_type, *blurhash;
	uint64_t size; /* only for progress events; may be 0 */
	uint32_t width, height, duration_ms;
	const struct quipu_picture *thumbnail; /* at most 4,096 bytes, or NULL */
	/* Stores up to `size` further bytes and returns their number, which is 0 at the end.
	 * Returns QUIPU_ERR_BUSY to be called again shortly, or another error to fail the
	 * operation. It must not block or call the library. */
	long (*read)(void *arg, void *data, size_t size);
	void *arg;
};
/* Like quipu_send_files(), but sends the data as it is, with any metadata. */
int quipu_send_data(struct quipu *q, uint64_t conversation, const struct quipu_draft *draft,
		    const struct quipu_file *files, size_t n, struct quipu_sent *sent,
		    struct quipu_op *op);

/* A message that waits for the upload of its files, after which it enters the timeline. */
struct quipu_upload {
	uint64_t id;
	uint64_t after;			   /* messages with a higher ID were stored later */
	const struct quipu_error *failure; /* of a QUIPU_SEND_DETACHED upload, or NULL */
	/* It is pending with the reason "uploading". Its ID and those of its attachments are 0. */
	const struct quipu_message *message;
};
struct quipu_uploads {
	size_t n;
	const struct quipu_upload *items; /* oldest first */
};
/* Lists the uploads of a conversation, or all of them if that is 0. */
int quipu_get_uploads(struct quipu *q, uint64_t conversation, struct quipu_uploads **uploads,
		      struct quipu_error *error);
/* Deletes an upload, so that no other device ever receives its message. An operation that waits for
 * it fails. Error: QUIPU_ERR_NOT_FOUND if it has ended; its message may then be in the timeline. */
int quipu_cancel_upload(struct quipu *q, uint64_t upload, struct quipu_error *error);

/* Passes the verified content of an attachment to `write` in parts, after downloading it if it is
 * not on the device. `write` must not call the library, and returns false to fail the operation.
 * An interrupted download resumes when the call is repeated.
 *
 * If the server has deleted the file, the device connects and requests it again. Errors:
 * QUIPU_ERR_BUSY with the name "requested" if there is no answer within 20 seconds, in which case
 * the file is downloaded when one arrives; QUIPU_ERR_NOT_FOUND, with the name "gone" if no device
 * can supply it; QUIPU_ERR_DENIED with the name "not-accepted" if the request to its sender waits
 * until the user accepts the conversation; QUIPU_ERR_VERIFY. */
int quipu_read_attachment(struct quipu *q, uint64_t attachment,
			  bool (*write)(void *arg, const void *data, size_t size), void *arg,
			  struct quipu_op *op);
/* Like quipu_read_attachment(), but saves the content in `directory` under a safe, unused name. The
 * directory must exist; NULL means the current one. `path` may be NULL. */
int quipu_download(struct quipu *q, uint64_t attachment, const char *directory, char **path,
		   struct quipu_op *op);
/* Returns the message that contains an attachment. Error: QUIPU_ERR_NOT_FOUND. */
int quipu_get_attachment_message(struct quipu *q, uint64_t attachment,
				 struct quipu_message **message, struct quipu_error *error);

struct quipu_storage {
	uint64_t files, bytes; /* the attachments on this device; forwarded copies count once */
	uint64_t available;    /* free bytes where they are stored */
	bool low; /* automatic downloads are paused, or being retried, for lack of space */
};
int quipu_get_storage(struct quipu *q, struct quipu_storage *storage, struct quipu_error *error);

struct quipu_conversation_usage {
	uint64_t conversation;
	uint64_t files, bytes; /* a forwarded file counts in each of its conversations */
};
struct quipu_stored_file {
	uint64_t conversation, message; /* the first that has the file */
	const struct quipu_attachment *attachment;
};
#define QUIPU_LARGEST_MAX 50
/* Both lists are ordered by descending size. */
struct quipu_usage {
	size_t n_conversations, n_largest;
	const struct quipu_conversation_usage *conversations;
	const struct quipu_stored_file *largest; /* at most QUIPU_LARGEST_MAX */
};
/* Describes the attachments that are on this device: those of a conversation, or all if that is
 * 0. */
int quipu_get_usage(struct quipu *q, uint64_t conversation, struct quipu_usage **usage,
		    struct quipu_error *error);
/* Deletes this device's copy of one attachment, or of all attachments of a conversation. The other
 * argument must be 0. Sets *freed to the number of bytes. Forwarded copies share a file, and lose
 * it together. Files that are still being sent are kept.
 *
 * The messages stay, and quipu_read_attachment() downloads a file again if the server or another
 * device still has it. Errors: QUIPU_ERR_INVALID, QUIPU_ERR_NOT_FOUND. */
int quipu_remove_local_copies(struct quipu *q, uint64_t conversation, uint64_t attachment,
			      uint64_t *freed, struct quipu_error *error);

/* Scales an image file down to a picture for a profile or group, without its metadata. Needs no
 * network. Errors: QUIPU_ERR_INVALID; QUIPU_ERR_DENIED if quipu-image is not installed. */
int quipu_make_picture(struct quipu *q, const char *path, struct quipu_picture **picture,
		       struct quipu_op *op);

#ifdef __cplusplus
}
#endif

#endif
