/* Selects a preview frame. Videos often start with black frames, so this tries the key frames at
 * 10, 30 and 50 % of the duration, and takes the first with enough contrast, or else the one
 * with the most. For input that is not seekable, it takes the first frame. */
#include "tools/quipu-video/frame.h"

#include <libavutil/display.h>
#include <libavutil/imgutils.h>
#include <libavutil/opt.h>
#include <libswscale/swscale.h>
#include <math.h>
#include <stdlib.h>

#define PACKETS_MAX 5000 /* packets to read in search of one frame */
#define CONTRAST_MIN 12	 /* sufficient contrast, on a scale of 0 to 255 */

struct frame_search {
	AVFormatContext *f;
	AVStream *stream;
	AVCodecContext *decoder;
	unsigned quarter_turns; /* clockwise 90-degree rotations that make it upright */
	unsigned width, height; /* of the preview, before rotation */
	AVFrame *best;
	unsigned contrast;
};

/* ---- Stream properties ------------------------------------------------------------------- */

/* Returns the first video stream that is not cover art, or NULL. */
static AVStream *find_video_stream(AVFormatContext *f)
{
	unsigned i;

	for (i = 0; i < f->nb_streams; i++)
		if (f->streams[i]->codecpar->codec_type == AVMEDIA_TYPE_VIDEO &&
		    !(f->streams[i]->disposition & AV_DISPOSITION_ATTACHED_PIC))
			return f->streams[i];
	return NULL;
}

static unsigned stream_rotation(const AVStream *st)
{
	const int32_t *matrix = NULL;
	double degrees;

#if SIDE_DATA_IN_CODECPAR
	const AVPacketSideData *side = av_packet_side_data_get(st->codecpar->coded_side_data,
							       st->codecpar->nb_coded_side_data,
							       AV_PKT_DATA_DISPLAYMATRIX);

	if (side && side->size >= 9 * sizeof *matrix)
		matrix = (const int32_t *)side->data;
#else
	size_t n;
	const uint8_t *side = av_stream_get_side_data(st, AV_PKT_DATA_DISPLAYMATRIX, &n);

	if (side && n >= 9 * sizeof *matrix)
		matrix = (const int32_t *)side;
#endif
	degrees = matrix ? av_display_rotation_get(matrix) : 0; /* counter-clockwise */
	return isfinite(degrees) ? (unsigned)(lround(-degrees / 90) + 4) % 4 : 0;
}

/* Computes the display size and the preview size, correcting for non-square pixels. */
static int compute_dimensions(struct frame_search *search, struct preview *out, struct err *e)
{
	const AVCodecParameters *p = search->stream->codecpar;
	AVRational sar = av_guess_sample_aspect_ratio(search->f, search->stream, NULL);
	uint64_t w = p->width > 0 ? (uint64_t)p->width : 0;
	uint64_t h = p->height > 0 ? (uint64_t)p->height : 0, longer;

	if (w && sar.num > 0 && sar.den > 0 && sar.num / sar.den < 20 && sar.den / sar.num < 20)
		w = (w * (unsigned)sar.num + (unsigned)sar.den / 2) / (unsigned)sar.den;
	if (!w || !h || w > INT32_MAX || h > INT32_MAX)
		return err_set(e, ERR_FORMAT, "the video stream has no valid dimensions");
	search->quarter_turns = stream_rotation(search->stream);
	out->width = (uint32_t)(search->quarter_turns % 2 ? h : w);
	out->height = (uint32_t)(search->quarter_turns % 2 ? w : h);
	if (w * h > VIDEO_PIXELS_MAX)
		return err_set(e, ERR_TOO_LARGE,
			       "the video has %d x %d pixels, the limit is %d pixels", p->width,
			       p->height, VIDEO_PIXELS_MAX);
	longer = w > h ? w : h;
	if (longer > FRAME_EDGE) {
		w = w * FRAME_EDGE / longer;
		h = h * FRAME_EDGE / longer;
	}
	search->width = w ? (unsigned)w : 1;
	search->height = h ? (unsigned)h : 1;
	return 0;
}

/* ---- Frame selection --------------------------------------------------------------------- */

static int open_decoder(struct frame_search *search, struct err *e)
{
	const AVCodecParameters *p = search->stream->codecpar;
	const AVCodec *codec = avcodec_find_decoder(p->codec_id);
	AVDictionary *options = NULL;
	int rv;

	search->decoder = avcodec_alloc_context3(codec);
	if (!codec || !search->decoder)
		return err_set(e, ERR_INVALID, "the video codec %s is not supported",
			       avcodec_get_name(p->codec_id));
	rv = avcodec_parameters_to_context(search->decoder, p);
	search->decoder->thread_count = 1;
	search->decoder->skip_frame = AVDISCARD_NONKEY;
	search->decoder->max_pixels = VIDEO_PIXELS_MAX;
	search->decoder->pkt_timebase = search->stream->time_base;
	av_dict_set(&options, "codec_whitelist", search->f->codec_whitelist, 0);
	if (rv >= 0)
		rv = avcodec_open2(search->decoder, codec, &options);
	av_dict_free(&options);
	if (rv < 0) {
		char operation[64];

		snprintf(operation, sizeof operation, "cannot open the %s decoder",
			 avcodec_get_name(p->codec_id));
		return input_error(operation, rv, e);
	}
	return 0;
}

/* Decodes the next key frame. Returns 0 or an FFmpeg error code. */
static int next_frame(struct frame_search *search, AVFrame *frame)
{
	AVPacket *packet = av_packet_alloc();
	unsigned n = 0;
	int rv = AVERROR(EAGAIN);

	while (rv == AVERROR(EAGAIN) && n++ < PACKETS_MAX) {
		rv = av_read_frame(search->f, packet);
		if (rv < 0) /* end of input: drain the decoder */
			avcodec_send_packet(search->decoder, NULL);
		else if (packet->stream_index == search->stream->index)
			avcodec_send_packet(search->decoder,
					    packet); /* corrupt packets are skipped */
		av_packet_unref(packet);
		rv = avcodec_receive_frame(search->decoder, frame);
	}
	av_packet_free(&packet);
	return rv;
}

/* Scales a frame to the preview size and converts it to full-range RGB. */
static AVFrame *scale_to_rgb(const struct frame_search *search, const AVFrame *in)
{
	AVFrame *out = av_frame_alloc();
	struct SwsContext *s = sws_getContext(in->width, in->height, in->format, (int)search->width,
					      (int)search->height, AV_PIX_FMT_RGB24, SWS_AREA, NULL,
					      NULL, NULL);
	const int *coefficients = sws_getCoefficients(
		in->colorspace == AVCOL_SPC_UNSPECIFIED && in->height >= 720 ? SWS_CS_ITU709 :
									       in->colorspace);

	out->format = AV_PIX_FMT_RGB24;
	out->width = (int)search->width;
	out->height = (int)search->height;
	if (!s || av_frame_get_buffer(out, 0) < 0) {
		av_frame_free(&out);
	} else {
		sws_setColorspaceDetails(s, coefficients, in->color_range == AVCOL_RANGE_JPEG,
					 sws_getCoefficients(SWS_CS_DEFAULT), 1, 0, 1 << 16,
					 1 << 16);
		sws_scale(s, (const uint8_t *const *)in->data, in->linesize, 0, in->height,
			  out->data, out->linesize);
	}
	sws_freeContext(s);
	return out;
}

/* Returns the mean absolute deviation of the green channel, which is 0 for a blank frame. */
static unsigned measure_contrast(const AVFrame *rgb)
{
	uint64_t sum = 0, deviation = 0, n = (uint64_t)rgb->width * (uint64_t)rgb->height;
	int x, y, mean, pass;

	for (pass = 0, mean = 0; pass < 2; pass++, mean = (int)(sum / n))
		for (y = 0; y < rgb->height; y++)
			for (x = 0; x < rgb->width; x++) {
				int g = rgb->data[0][y * rgb->linesize[0] + 3 * x + 1];

				if (pass)
					deviation += (uint64_t)abs(g - mean);
				else
					sum += (uint64_t)g;
			}
	return (unsigned)(deviation / n);
}

/* Keeps the frame if it has more contrast than the best one so far. */
static void keep_if_better(struct frame_search *search, const AVFrame *frame)
{
	AVFrame *rgb = scale_to_rgb(search, frame);
	unsigned contrast = rgb ? measure_contrast(rgb) : 0;

	if (rgb && (!search->best || contrast > search->contrast)) {
		av_frame_free(&search->best);
		search->best = rgb;
		search->contrast = contrast;
	} else {
		av_frame_free(&rgb);
	}
}

static int select_frame(struct frame_search *search, struct err *e)
{
	static const int tenths[] = { 1, 3, 5 };
	AVFrame *frame = av_frame_alloc();
	int64_t start = search->f->start_time == AV_NOPTS_VALUE ? 0 : search->f->start_time;
	bool seekable = search->f->pb->seekable && search->f->duration > 0;
	size_t i;
	int rv = 0;

	for (i = 0; seekable && i < 3 && search->contrast < CONTRAST_MIN; i++) {
		int64_t at = start + search->f->duration / 10 * tenths[i];

		if (avformat_seek_file(search->f, -1, INT64_MIN, at, INT64_MAX, 0) < 0)
			break;
		avcodec_flush_buffers(search->decoder);
		rv = next_frame(search, frame);
		if (rv >= 0)
			keep_if_better(search, frame);
		av_frame_unref(frame);
	}
	if (!search->best) { /* fall back to the first frame */
		if (i)
			av_seek_frame(search->f, -1, start, AVSEEK_FLAG_BACKWARD);
		avcodec_flush_buffers(search->decoder);
		rv = next_frame(search, frame);
		if (rv >= 0)
			keep_if_better(search, frame);
	}
	av_frame_free(&frame);
	if (search->best)
		return 0;
	return rv == AVERROR_EOF || rv == AVERROR(EAGAIN) ?
		       err_set(e, ERR_FORMAT, "the video contains no complete frame") :
		       input_error("cannot decode a frame", rv, e);
}

/* ---- Encoding ---------------------------------------------------------------------------- */

static AVFrame *rotate(const AVFrame *in, unsigned quarter_turns)
{
	AVFrame *out = av_frame_alloc();
	int x, y, w = in->width, h = in->height;

	out->format = in->format;
	out->width = quarter_turns % 2 ? h : w;
	out->height = quarter_turns % 2 ? w : h;
	if (av_frame_get_buffer(out, 0) < 0) {
		av_frame_free(&out);
		return NULL;
	}
	for (y = 0; y < h; y++)
		for (x = 0; x < w; x++) {
			const int to[4][2] = { { x, y },
					       { h - 1 - y, x },
					       { w - 1 - x, h - 1 - y },
					       { y, w - 1 - x } };

			memcpy(out->data[0] + to[quarter_turns][1] * out->linesize[0] +
				       3 * to[quarter_turns][0],
			       in->data[0] + y * in->linesize[0] + 3 * x, 3);
		}
	return out;
}

static int encode_png(const AVFrame *frame, struct preview *out, struct err *e)
{
	const AVCodec *png = avcodec_find_encoder(AV_CODEC_ID_PNG);
	AVCodecContext *encoder = png ? avcodec_alloc_context3(png) : NULL;
	AVPacket *packet = av_packet_alloc();
	int rv;

	if (!encoder || !frame)
		return err_set(e, ERR_UNAVAILABLE,
			       "cannot encode the preview: no PNG encoder or out of memory");
	encoder->width = frame->width;
	encoder->height = frame->height;
	encoder->pix_fmt = frame->format;
	encoder->time_base = (AVRational){ 1, 1 };
	encoder->thread_count = 1;
	encoder->compression_level = 1; /* the caller re-encodes it */
	rv = avcodec_open2(encoder, png, NULL);
	if (rv >= 0)
		rv = avcodec_send_frame(encoder, frame);
	if (rv >= 0)
		rv = avcodec_receive_packet(encoder, packet);
	if (rv < 0)
		return input_error("cannot encode the preview", rv, e);
	out->png = packet->data;
	out->len = (size_t)packet->size;
	return 0;
}

void preview_extract(struct input *in, struct preview *out)
{
	struct frame_search search = { .f = in->f, .stream = find_video_stream(in->f) };
	int64_t ms = in->f->duration / 1000; /* negative if unknown */
	int rv;

	*out = (struct preview){ .duration_ms = ms <= 0 ? 0 : ms < UINT32_MAX ? (uint32_t)ms : 0 };
	if (!search.stream) {
		err_set(&out->error, ERR_INVALID, "the file has no video stream");
		return;
	}
	rv = compute_dimensions(&search, out, &out->error);
	if (!rv)
		rv = open_decoder(&search, &out->error);
	if (!rv)
		select_frame(&search, &out->error);
	if (search.best)
		encode_png(rotate(search.best, search.quarter_turns), out, &out->error);
}
