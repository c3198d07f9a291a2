/* Implements quipu_make_picture(): runs quipu-image with smaller sizes until the result fits. */
#include "base/media/image_job.h"
#include "client/runtime/runtime.h"
#include "client/uv/host.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* Pixels on the longer side. */
#define EDGE_MAX 256
#define EDGE_MIN 32

struct picture_op {
	struct runtime_op op;
	struct quipu_picture **result;
	struct image_job job;
};

static void encode(struct picture_op *op, uint32_t edge)
{
	op->job.edge = edge;
	lseek(op->job.fd, 0, SEEK_SET);
	if (image_job_start(host_children(op->op.q->host), &op->job))
		runtime_op_fail(&op->op, QUIPU_ERR_BUSY, "busy",
				"cannot make a picture: too many files are being processed");
}

static void on_encoded(struct image_job *job, int status, const struct err *e)
{
	struct picture_op *op = job->arg;

	if (op->op.finished)
		return;
	if (status) {
		runtime_op_fail(&op->op, QUIPU_ERR_INVALID, "picture", "cannot make a picture: %s",
				e->msg);
	} else if (job->len <= QUIPU_PICTURE_MAX) {
		struct quipu_picture *picture = *op->result = result_new(sizeof *picture);

		picture->data = result_copy(picture, job->bytes, job->len);
		picture->size = job->len;
		runtime_op_succeed(&op->op);
	} else if (job->edge > EDGE_MIN) {
		encode(op, job->edge * 3 / 4);
	} else {
		runtime_op_fail(&op->op, QUIPU_ERR_INVALID, "picture",
				"cannot make a picture: the image does not fit in %d bytes",
				QUIPU_PICTURE_MAX);
	}
}

static void release_op(struct runtime_op *base)
{
	struct picture_op *op = (struct picture_op *)base;

	image_job_cancel(&op->job);
	close(op->job.fd);
}

int quipu_make_picture(struct quipu *q, const char *path, struct quipu_picture **picture,
		       struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct picture_op),
						     .release = release_op };
	struct picture_op *op;
	struct stat st;
	int fd;

	*picture = NULL;
	if (!image_helper_installed())
		return runtime_op_reject(user, QUIPU_ERR_DENIED, "picture",
					 "cannot make a picture: quipu-image is not installed");
	fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK | O_NOCTTY);
	if (fd < 0)
		return runtime_op_reject(user, QUIPU_ERR_INVALID, "file", "cannot open %s: %s",
					 path, strerror(errno));
	if (fstat(fd, &st) || !S_ISREG(st.st_mode)) {
		close(fd);
		return runtime_op_reject(user, QUIPU_ERR_INVALID, "file",
					 "cannot make a picture from %s: not a regular file", path);
	}
	op = runtime_op_start(q, &type, user);
	if (!op) {
		close(fd);
		return user->error.code;
	}
	op->result = picture;
	op->job = (struct image_job){
		.fd = fd, .format = "webp", .still = true, .done = on_encoded, .arg = op
	};
	encode(op, EDGE_MAX);
	return QUIPU_OK;
}
