/* Copies a video's packets into a new container, leaving out metadata. See remux.h. */
#include "base/os/file.h"
#include "tools/quipu-video/remux.h"
#include "tools/quipu-video/xiph.h"

#include <errno.h>
#include <string.h>
#include <unistd.h>

#define IO_BUFFER_SIZE 262144
#define PACKET_MAX_S 3600 /* a longer packet duration is treated as corrupt */

struct output {
	AVFormatContext *f;
	int stream_map[VIDEO_STREAMS_MAX]; /* output index of each input stream, or -1 to drop it */
};

/* FFmpeg 7 made the buffer parameter const. */
#if LIBAVFORMAT_VERSION_MAJOR >= 61
static int on_write(void *arg, const uint8_t *p, int n)
#else
static int on_write(void *arg, uint8_t *p, int n)
#endif
{
	struct err e;

	if (file_write_all((int)(intptr_t)arg, p, (size_t)n, "the output video", &e))
		return AVERROR(e.sys);
	return n;
}

static int64_t on_seek(void *arg, int64_t to, int whence)
{
	off_t at;

	if (whence & AVSEEK_SIZE)
		return AVERROR(ENOSYS);
	at = lseek((int)(intptr_t)arg, to, whence & ~AVSEEK_FORCE);
	return at < 0 ? AVERROR(errno) : at;
}

static bool should_keep_stream(const AVStream *st)
{
	enum AVMediaType type = st->codecpar->codec_type;

	return (type == AVMEDIA_TYPE_VIDEO || type == AVMEDIA_TYPE_AUDIO ||
		type == AVMEDIA_TYPE_SUBTITLE) &&
	       !(st->disposition & AV_DISPOSITION_ATTACHED_PIC);
}

/* Copies the stream's side data, such as its rotation. */
static int copy_side_data(AVStream *to, const AVStream *from)
{
#if SIDE_DATA_IN_CODECPAR
	(void)to, (void)from; /* already copied with the codec parameters */
#else
	int i;

	for (i = 0; i < from->nb_side_data; i++) {
		const AVPacketSideData *s = &from->side_data[i];
		uint8_t *p = av_stream_new_side_data(to, s->type, s->size);

		if (!p)
			return AVERROR(ENOMEM);
		memcpy(p, s->data, s->size);
	}
#endif
	return 0;
}

/* Removes the tags that FLAC, Vorbis and Theora store in their codec headers. */
static int strip_codec_tags(AVCodecParameters *par)
{
	if (par->codec_id == AV_CODEC_ID_FLAC && par->extradata_size > 34)
		par->extradata_size = 34; /* STREAMINFO (RFC 9639, 8.2) comes first */
	if (par->codec_id != AV_CODEC_ID_VORBIS && par->codec_id != AV_CODEC_ID_THEORA)
		return 0;
	return par->extradata && xiph_erase_comments(par->extradata, (size_t)par->extradata_size) ?
		       0 :
		       AVERROR_INVALIDDATA;
}

static int add_stream(struct output *out, const AVStream *from)
{
	AVStream *to = avformat_new_stream(out->f, NULL);
	const struct AVCodecTag *const *tags = out->f->oformat->codec_tag;
	const AVDictionaryEntry *language = av_dict_get(from->metadata, "language", NULL, 0);
	unsigned tag = from->codecpar->codec_tag;
	int rv = to ? avcodec_parameters_copy(to->codecpar, from->codecpar) : AVERROR(ENOMEM);

	if (rv >= 0)
		rv = strip_codec_tags(to->codecpar);
	if (rv < 0)
		return rv;
	/* Keep the codec tag if the muxer supports it: players distinguish hvc1 from hev1. */
	if (tags && av_codec_get_id(tags, tag) != from->codecpar->codec_id)
		to->codecpar->codec_tag = 0;
	to->time_base = from->time_base;
	to->avg_frame_rate = from->avg_frame_rate;
	to->r_frame_rate = from->r_frame_rate;
	/* The muxer rejects differing ratios. Players prefer that of the container. */
	to->sample_aspect_ratio = from->sample_aspect_ratio;
	if (from->sample_aspect_ratio.num)
		to->codecpar->sample_aspect_ratio = from->sample_aspect_ratio;
	to->disposition = from->disposition;
	if (language)
		av_dict_set(&to->metadata, "language", language->value, 0);
	return copy_side_data(to, from);
}

static int open_output(struct output *out, const struct input *in, int fd, struct err *e)
{
	int rv = avformat_alloc_output_context2(&out->f, NULL, in->muxer, NULL);
	unsigned i;
	int n = 0;

	for (i = 0; i < VIDEO_STREAMS_MAX; i++)
		out->stream_map[i] = -1;
	for (i = 0; rv >= 0 && i < in->f->nb_streams; i++) {
		out->stream_map[i] = should_keep_stream(in->f->streams[i]) ? n++ : -1;
		if (out->stream_map[i] >= 0)
			rv = add_stream(out, in->f->streams[i]);
	}
	if (rv < 0)
		return input_error("cannot create the output streams", rv, e);
	out->f->pb = avio_alloc_context(av_malloc(IO_BUFFER_SIZE), IO_BUFFER_SIZE, 1,
					(void *)(intptr_t)fd, NULL, on_write, on_seek);
	out->f->flags |= AVFMT_FLAG_BITEXACT; /* omits the encoder version */
	rv = avformat_write_header(out->f, NULL);
	return rv < 0 ? input_error("cannot write the output header", rv, e) : 0;
}

static int copy_packet(struct output *out, const struct input *in, AVPacket *p)
{
	const AVStream *from = in->f->streams[p->stream_index];
	const AVRational seconds = { 1, 1 };
	int to = out->stream_map[p->stream_index];

	if (p->duration < 0 || av_rescale_q(p->duration, from->time_base, seconds) > PACKET_MAX_S)
		p->duration = 0; /* unknown */
	av_packet_rescale_ts(p, from->time_base, out->f->streams[to]->time_base);
	p->stream_index = to;
	p->pos = -1;
	return av_interleaved_write_frame(out->f, p); /* consumes the packet's data */
}

int remux(struct input *in, int fd, struct err *e)
{
	struct output out = { 0 };
	AVPacket *p = av_packet_alloc();
	int rv = open_output(&out, in, fd, e);

	if (rv)
		return rv;
	while (rv >= 0) {
		rv = av_read_frame(in->f, p);
		/* Streams that appear in the middle of the file, such as cover art, are dropped. */
		if (rv >= 0 && p->stream_index < VIDEO_STREAMS_MAX &&
		    out.stream_map[p->stream_index] >= 0)
			rv = copy_packet(&out, in, p);
		else
			av_packet_unref(p);
	}
	if (rv == AVERROR_EOF)
		rv = in->f->pb->error;
	if (rv >= 0)
		rv = av_write_trailer(out.f);
	avio_flush(out.f->pb);
	if (out.f->pb->error)
		return err_set(e, ERR_TOO_LARGE, "cannot write the output video: %s",
			       strerror(AVUNERROR(out.f->pb->error)));
	return rv < 0 ? input_error("cannot copy the video", rv, e) : 0;
}
