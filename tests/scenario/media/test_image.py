"""Tests quipu-image, which re-encodes images without their metadata, its sandbox, and
POST /v1/pictures. The inputs come from Pillow, heif-enc and Debian packages."""

import base64
import io
import json
import os
import resource
import signal
import struct
import subprocess
import zipfile
import zlib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import seccomp
from PIL import Image, ImageCms, ImageOps

from support.api.http_client import call_raw
from support.api.tus import Upload
from support.host.processes import children, wait_for_child
from support.images import (LOCATION, assert_upright, decode_image, encode_image, exif, frames,
                            quadrant_image)
from support.testenv import BUILD, SANITIZED, SLOW
from support.waiting import until

pytestmark = pytest.mark.skipif(BUILD.name == "tsan", reason="not built with TSan")
PROGRAM = BUILD / "quipu-image"
BROKEN, USAGE, REFUSED, TOO_LARGE, NO_SANDBOX = 1, 2, 3, 4, 5


def run(data, *args, want=0, **options):
    """Runs quipu-image and checks its exit status. Returns stderr if `want` is nonzero, and
    otherwise the JSON header, extended by the image ("bytes") and the thumbnail ("preview")."""
    process = subprocess.run([PROGRAM, *map(str, args)], input=data, capture_output=True,
                             timeout=60 * SLOW, **options)
    assert process.returncode == want, (process.returncode, process.stderr)
    if want:
        assert not process.stdout and process.stderr.count(b"\n") == 1, process.stderr
        return process.stderr.decode()
    line, _, rest = process.stdout.partition(b"\n")
    header = json.loads(line)
    assert len(rest) == header["length"] + header["thumbnail"] and not process.stderr
    header["bytes"], header["preview"] = rest[:header["length"]], rest[header["length"]:]
    return header


def encode_heif(work_dir, kind):
    """Encodes the test image as HEIC or AVIF with heif-enc."""
    (work_dir / "in.png").write_bytes(encode_image(quadrant_image(), "PNG"))
    subprocess.run(["heif-enc", *(["-A"] if kind == "avif" else []), "-q", "90", "-o",
                    work_dir / f"out.{kind}", work_dir / "in.png"], check=True,
                   capture_output=True, timeout=60 * SLOW)
    return (work_dir / f"out.{kind}").read_bytes()


# ---- Formats -----------------------------------------------------------------------------

@pytest.mark.parametrize("kind, default_format", [
    ("jpeg", "jpeg"), ("png", "png"), ("webp", "webp"), ("gif", "gif"), ("tiff", "png"),
    ("heic", "jpeg"), ("avif", "jpeg")])
def test_supported_formats_are_converted(work_dir, kind, default_format):
    data = (encode_heif(work_dir, kind) if kind in ("heic", "avif") else
            encode_image(quadrant_image(), kind))
    for output_format in ("keep", "jpeg", "png", "webp"):
        result = run(data, "--format", output_format, "--type", f"image/{kind}", "--thumb")
        want = default_format if output_format == "keep" else output_format
        assert result["type"] == f"image/{want}" and result["was"] == f"image/{kind}"
        image = decode_image(result["bytes"])
        assert image.format.lower() == want
        assert (result["width"], result["height"], result["frames"]) == (96, 64, 1)
        assert_upright(image)
        assert_upright(decode_image(result["preview"]))


UNSUPPORTED = {
    "image/svg+xml": b"<?xml version='1.0'?>\n<svg xmlns='http://www.w3.org/2000/svg' "
                     b"width='9' height='9' onload='alert(1)'><script>alert(1)</script></svg>",
    "application/pdf": b"%PDF-1.4\n1 0 obj<</Type/Catalog>>endobj\ntrailer<</Root 1 0 R>>\n%%EOF",
    "text/html": b"<!doctype html><html><script>alert(1)</script></html>",
    "application/gzip": b"\x1f\x8b\x08\0\0\0\0\0\0\3",
    "application/postscript": b"%!PS-Adobe-3.0\n(%pipe%id) (r) file\n",
    "image/bmp": encode_image(quadrant_image(), "BMP"),
    "image/jp2": encode_image(quadrant_image(), "JPEG2000"),
    "image/vnd.microsoft.icon": encode_image(quadrant_image(64, 64), "ICO"),
    "image/vnd.radiance": b"#?RADIANCE\nFORMAT=32-bit_rle_rgbe\n\n-Y 1 +X 1\n\0\0\0\0",
    "application/octet-stream": b"P6 1 1 255\n\0\0\0",
}


@pytest.mark.parametrize("kind", UNSUPPORTED)
def test_unsupported_formats_are_rejected(kind):
    assert f"{kind} is not supported" in run(UNSUPPORTED[kind], want=REFUSED)


def test_content_must_match_the_declared_type():
    jpeg = encode_image(quadrant_image(), "JPEG")
    assert "the declared type is image/png, but the content is image/jpeg" in run(
        jpeg, "--type", "image/png", want=REFUSED)
    assert "the declared type is image/jpeg, but the content is image/svg+xml" in run(
        UNSUPPORTED["image/svg+xml"], "--type", "image/jpeg", want=REFUSED)
    assert run(jpeg, "--type", "IMAGE/JPG; q=1")["was"] == "image/jpeg"
    # The signature of one format followed by the content of another.
    run(b"\xff\xd8\xff" + UNSUPPORTED["image/svg+xml"], want=BROKEN)
    run(b"GIF89a" + jpeg, want=BROKEN)
    assert "the input is empty" in run(b"", want=REFUSED)


# ---- Orientation, metadata and color -----------------------------------------------------


@pytest.mark.parametrize("orientation", range(1, 9))
def test_exif_orientation_is_applied(orientation):
    upright = quadrant_image()
    # The inverse of each orientation, which gives the pixels as a camera stores them.
    inverse = {2: Image.Transpose.FLIP_LEFT_RIGHT, 3: Image.Transpose.ROTATE_180,
               4: Image.Transpose.FLIP_TOP_BOTTOM, 5: Image.Transpose.TRANSPOSE,
               6: Image.Transpose.ROTATE_90, 7: Image.Transpose.TRANSVERSE,
               8: Image.Transpose.ROTATE_270}
    stored = upright.transpose(inverse[orientation]) if orientation in inverse else upright
    data = encode_image(stored, "JPEG", quality=95, exif=exif(orientation))
    assert_upright(ImageOps.exif_transpose(decode_image(data)))
    result = run(data, "--thumb")
    assert (result["width"], result["height"]) == (96, 64)
    assert_upright(decode_image(result["bytes"]))
    assert_upright(decode_image(result["preview"]))


@pytest.mark.parametrize("kind", ["JPEG", "PNG", "WEBP", "TIFF"])
def test_metadata_and_trailing_data_are_removed(kind):
    options = {"xmp": b"<x:xmpmeta>" + LOCATION + b"</x:xmpmeta>"} if kind == "WEBP" else {}
    if kind == "JPEG":
        options["comment"] = LOCATION
    data = encode_image(quadrant_image(), kind, exif=exif().tobytes(),
                        icc_profile=ImageCms.ImageCmsProfile(
                            ImageCms.createProfile("sRGB")).tobytes(), **options)
    archive = io.BytesIO()
    with zipfile.ZipFile(archive, "w") as z:
        z.writestr("hidden", LOCATION)
    data += archive.getvalue()
    assert LOCATION in data and b"Maker of cameras" in data
    for output_format in ("keep", "jpeg", "png", "webp"):
        result = run(data, "--format", output_format, "--thumb")
        everything = result["bytes"] + result["preview"]
        for word in (LOCATION, b"Maker", b"Exif", b"EXIF", b"eXIf", b"GPS", b"xmp", b"PK\3\4",
                     b"ICC_PROFILE", b"iCCP", b"ICCP", b"acsp", b"vips"):
            assert word not in everything, word
        image = decode_image(result["bytes"])
        assert not dict(image.getexif()) and "icc_profile" not in image.info
        assert_upright(image)


def test_icc_profile_is_applied():
    """The profile swaps the red and green primaries, so a red image must become green."""
    profile = bytearray(ImageCms.ImageCmsProfile(ImageCms.createProfile("sRGB")).tobytes())
    for at in range(132, 132 + 12 * struct.unpack_from(">I", profile, 128)[0], 12):
        name = bytes(profile[at:at + 4])
        profile[at:at + 4] = {b"rXYZ": b"gXYZ", b"gXYZ": b"rXYZ"}.get(name, name)
    red = Image.new("RGB", (16, 16), (250, 0, 0))
    for kind in ("PNG", "JPEG"):
        result = run(encode_image(red, kind, icc_profile=bytes(profile)), "--format", "png")
        r, g, b = decode_image(result["bytes"]).convert("RGB").getpixel((8, 8))
        assert g > 230 and r < 40 and b < 40, (r, g, b)


def test_transparency_is_kept_or_flattened_to_white():
    image = quadrant_image().convert("RGBA")
    image.putpixel((0, 0), (0, 0, 0, 0))
    image.paste((9, 9, 9, 0), (0, 0, 20, 20))
    data = encode_image(image, "PNG")
    for output_format in ("png", "webp"):
        assert decode_image(run(data, "--format", output_format)["bytes"]).getpixel((5, 5))[3] == 0
    assert min(decode_image(run(data, "--format", "jpeg")["bytes"]).getpixel((5, 5))) > 240


def test_grayscale_cmyk_palette_and_bilevel_images():
    gray = quadrant_image().convert("L")
    for image, kind in ((gray, "PNG"), (gray, "JPEG"), (quadrant_image().convert("CMYK"), "JPEG"),
                        (quadrant_image().convert("P"), "PNG"), (gray.convert("1"), "PNG"),
                        (gray, "TIFF")):
        result = run(encode_image(image, kind), "--format", "png", "--thumb")
        assert decode_image(result["bytes"]).mode in ("L", "RGB")
        want = image.convert("RGB").getpixel((24, 16))
        actual = decode_image(result["bytes"]).convert("RGB").getpixel((24, 16))
        assert all(abs(a - b) < 40 for a, b in zip(want, actual)), (image.mode, kind, actual)


def test_16_bit_samples_are_scaled_to_8_bits():
    image = Image.new("I;16", (32, 32), 0x8000)
    output = decode_image(run(encode_image(image, "PNG"), "--format", "png")["bytes"])
    assert output.mode in ("L", "RGB")
    assert abs(output.convert("L").getpixel((5, 5)) - 0x80) <= 2


# ---- Real images -------------------------------------------------------------------------

def average(image):
    small = image.convert("RGBA").convert("RGB").resize((1, 1), Image.Resampling.BOX)
    return small.getpixel((0, 0))


def test_images_from_debian_packages():
    """Photographs, maps and icons are converted. SVG and PDF files are rejected."""
    listed = subprocess.run(["dpkg", "-L", "xplanet-images", "python-matplotlib-data"], check=True,
                            capture_output=True, text=True).stdout.splitlines()
    converted = rejected = 0
    for path in map(Path, listed):
        if path.suffix in (".svg", ".pdf"):
            rejected += 1
            if rejected <= 6:
                run(path.read_bytes(), want=REFUSED)
        elif path.suffix in (".jpg", ".png"):
            converted += 1
            old = decode_image(path.read_bytes())
            new = run(path.read_bytes(), "--thumb")
            image = decode_image(new["bytes"])
            assert image.size == old.size and image.format == old.format, path
            assert all(abs(a - b) < 6 for a, b in zip(average(old), average(image))), path
            assert not {"photoshop", "comment"} & set(image.info), path
            assert 0 < new["thumbnail"] <= 4096 and len(new["blurhash"]) == 28
    assert converted >= 30 and rejected >= 20, (converted, rejected)


# ---- Sizes and animations ----------------------------------------------------------------

def test_images_are_scaled_down_and_thumbnails_are_bounded(work_dir):
    data = encode_image(quadrant_image(960, 640), "JPEG", quality=95)
    result = run(data, "--edge", 300, "--format", "webp", "--thumb")
    assert (result["width"], result["height"]) == (300, 200)
    assert_upright(decode_image(result["bytes"]), 300, 200)
    assert max(decode_image(result["preview"]).size) == 160
    assert run(data, "--edge", 5000)["width"] == 960    # never scaled up
    assert run(encode_image(quadrant_image(3, 640), "PNG"), "--edge", 64, "--thumb")["width"] == 1


@pytest.mark.parametrize("size, expected", [
    ((3200, 2400), (2560, 1920)), ((2000, 1500), (2000, 1500)), ((9000, 1440), (6750, 1080)),
    ((700, 9000), (700, 9000)), ((1000, 23040), (800, 18432))])
def test_area_limit_keeps_long_images_readable(size, expected):
    result = run(encode_image(Image.new("L", size), "PNG"), "--area", 2560 * 1920)
    assert (result["width"], result["height"]) == expected
    # Noise is the worst case for the size of the thumbnail.
    noise = Image.frombytes("RGB", (640, 480), os.urandom(640 * 480 * 3))
    small = run(encode_image(noise, "PNG"), "--thumb")["preview"]
    assert 0 < len(small) <= 4096 and decode_image(small).size[0] >= 32


@pytest.mark.parametrize("kind", ["GIF", "WEBP"])
def test_animations_are_kept_or_reduced_to_one_frame(kind):
    first, *others = frames(12)
    data = encode_image(first, kind, save_all=True, append_images=others, duration=70, loop=0)
    assert decode_image(data).n_frames == 12
    for args, count in (((), 12), (("--format", "webp", "--edge", 20), 12), (("--still",), 1),
                        (("--format", "png"), 1)):
        result = run(data, "--thumb", *args)
        image = decode_image(result["bytes"])
        assert result["frames"] == getattr(image, "n_frames", 1) == count
        assert image.size == (result["width"], result["height"])
        if count > 1:
            image.seek(11)
            assert image.convert("RGB").getpixel((5, 5))[0] > 200
            assert image.info["duration"] == 70
        assert getattr(decode_image(result["preview"]), "n_frames", 1) == 1
    assert "12 frame" in run(data, "--max-pixels", 40 * 30 * 11, want=TOO_LARGE)


# ---- Decompression bombs and truncated files ---------------------------------------------

def png(width, height, bits=1, color=0, rows=b"", chunks=b""):
    def chunk(name, body):
        return (struct.pack(">I", len(body)) + name + body +
                struct.pack(">I", zlib.crc32(name + body)))
    header = struct.pack(">IIBBBBB", width, height, bits, color, 0, 0, 0)
    return (b"\x89PNG\r\n\x1a\n" + chunk(b"IHDR", header) + chunks +
            chunk(b"IDAT", rows) + chunk(b"IEND", b""))


def test_decompression_bombs_are_rejected_cheaply():
    def cost(data, *args, want):
        before = resource.getrusage(resource.RUSAGE_CHILDREN).ru_utime
        error = run(data, *args, want=want)
        return error, resource.getrusage(resource.RUSAGE_CHILDREN).ru_utime - before
    rows = zlib.compress(bytes(1 + 30000 // 8) * 30000)
    bomb = png(30000, 30000, rows=rows)
    assert len(bomb) < 200_000
    error, cpu_s = cost(bomb, want=TOO_LARGE)
    assert "30000 x 30000 pixels" in error and cpu_s < 2 * SLOW
    if not SANITIZED:     # sanitizer builds have no memory limit because of their shadow memory
        error, cpu_s = cost(png(60000, 60000, rows=rows), "--max-pixels", 10**10,
                            want=TOO_LARGE)
        assert "memory" in error and cpu_s < 2
    # An empty GIF with a canvas of 65,535 x 65,535 pixels.
    gif = b"GIF89a\xff\xff\xff\xff\0\0\0,\0\0\0\0\xff\xff\xff\xff\0\2\2D\1\0;"
    run(gif, want=TOO_LARGE)
    first, *others = [Image.new("L", (1, 1), i % 2 * 255) for i in range(1001)]
    many = encode_image(first, "GIF", save_all=True, append_images=others)
    assert "1001 frames" in run(many, want=TOO_LARGE)
    jpeg = encode_image(quadrant_image(), "JPEG")
    assert "limit of 100 bytes" in run(jpeg, "--max-bytes", 100, want=TOO_LARGE)


def test_truncated_images_are_rejected_without_a_crash():
    noise = Image.frombytes("RGB", (64, 48), bytes(i * i % 251 for i in range(64 * 48 * 3)))
    for kind in ("JPEG", "PNG", "WEBP", "TIFF"):
        data = encode_image(noise, kind)
        run(data)
        for part in (0.02, 0.3, 0.6, 0.9):
            process = subprocess.run([PROGRAM], input=data[:int(len(data) * part)],
                                     capture_output=True, timeout=60 * SLOW)
            assert process.returncode in (BROKEN, REFUSED) and not process.stdout, (kind, part)


# ---- Sandbox -----------------------------------------------------------------------------

def test_sandbox_self_test_blocks_every_action():
    process = subprocess.run([PROGRAM, "--check"], capture_output=True, text=True,
                             timeout=60 * SLOW)
    rejected = json.loads(process.stdout)
    # ASan needs an unlimited address space, which the self-test reports as a failure.
    assert process.returncode == (5 if SANITIZED else 0), rejected
    for action in ("open a file", "create a socket", "connect to a port", "run a program",
                   "create a process", "signal another process", "map executable memory"):
        assert "seccomp" in rejected[action], rejected
    assert {"landlock", "limits"} <= set(rejected["open a file"])
    assert "landlock" in rejected["run a program"]
    assert SANITIZED or rejected["exceed the memory limit"] == ["limits"]


def test_sandbox_is_active_before_input_is_read():
    """Inspects /proc while the process waits for its first byte."""
    def field(name):
        text = Path(f"/proc/{child.pid}/status").read_text()
        return next(line.split()[1] for line in text.splitlines()
                    if line.startswith(name + ":"))
    with open("/etc/passwd") as inherited:
        child = subprocess.Popen([PROGRAM], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                 pass_fds=[inherited.fileno()])
        try:
            until(lambda: field("Seccomp") == "2", "the seccomp filter")
            assert field("NoNewPrivs") == "1" and field("Threads") == "1"
            limits = Path(f"/proc/{child.pid}/limits").read_text()
            assert "Max open files            0 " in limits
            assert "Max core file size        0 " in limits
            if os.geteuid() == 0:
                assert sorted(os.listdir(f"/proc/{child.pid}/fd")) == ["0", "1", "2"]
            child.send_signal(signal.SIGKILL)
            assert child.wait(10) == -signal.SIGKILL
        finally:
            child.kill()
            child.communicate()
    assert run(encode_image(quadrant_image(), "PNG"))["width"] == 96


@pytest.mark.parametrize("syscall, feature", [("landlock_create_ruleset", "landlock"),
                                              ("seccomp", "seccomp")])
def test_kernel_without_a_sandbox_feature(syscall, feature):
    def disable_feature():
        f = seccomp.SyscallFilter(seccomp.ALLOW)
        f.add_rule(seccomp.ERRNO(38), syscall)     # ENOSYS
        if syscall == "seccomp":
            f.add_rule(seccomp.ERRNO(22), "prctl", seccomp.Arg(0, seccomp.EQ, 22))
        f.load()
    data = encode_image(quadrant_image(), "PNG")
    sandbox = run(data, "--require-sandbox")
    assert sandbox["seccomp"] and sandbox["landlock"] and sandbox["limits"]
    assert not run(data, preexec_fn=disable_feature)[feature]
    error = run(data, "--require-sandbox", preexec_fn=disable_feature, want=NO_SANDBOX)
    assert feature in error.lower()


# ---- Public images: POST /v1/pictures ----------------------------------------------------

def post_image(node, token, data, kind="image/jpeg"):
    return call_raw(node.address, "POST", "/v1/pictures", token, data, Content_Type=kind)


def new_token(node):
    account, (device,) = node.account()
    return node.token(account, device)


def test_public_image_is_reencoded_and_only_its_owner_can_delete_it(node):
    token = new_token(node)
    data = encode_image(quadrant_image(2400, 1600), "JPEG", quality=95, exif=exif(1).tobytes())
    response = post_image(node, token, data)
    assert response.status == 201, response
    result = json.loads(response.content)
    url = response.headers["Location"]
    assert url == f"/v1/pictures/{result['id']}"
    assert (result["width"], result["height"]) == (1024, 683)
    assert len(result["blurhash"]) == 28
    assert_upright(decode_image(base64.urlsafe_b64decode(result["thumbnail"] + "==")), 160, 107)
    download = call_raw(node.address, "GET", url)
    assert download.status == 200 and download.headers["Content-Type"] == "image/webp"
    assert download.headers["X-Content-Type-Options"] == "nosniff"
    assert_upright(decode_image(download.content), 1024, 683)
    assert LOCATION in data and LOCATION not in download.content and b"Exif" not in download.content
    part = call_raw(node.address, "GET", url, Range="bytes=8-11")
    assert part.status == 206 and part.content == b"WEBP"
    # The original metadata is not stored anywhere in the data directory.
    for file in node.data.rglob("*"):
        assert not file.is_file() or LOCATION not in file.read_bytes(), file
    media = url.replace("pictures", "media")
    assert call_raw(node.address, "DELETE", media, new_token(node)).status == 404
    assert call_raw(node.address, "DELETE", media, token).status == 204
    until(lambda: call_raw(node.address, "HEAD", url).status == 404, "the deletion")


def test_only_valid_images_are_served_publicly(node):
    """Ordinary uploads are not served under /v1/pictures, and invalid images are rejected."""
    token = new_token(node)
    webp = encode_image(quadrant_image(), "WEBP")
    sent = Upload(node.address, token, webp).upload_all()
    assert sent.get().status == 200
    assert call_raw(node.address, "GET", sent.url.replace("media", "pictures")).status == 404
    for data, kind, status, problem in (
            (UNSUPPORTED["image/svg+xml"], "image/svg+xml", 422, "picture"),
            (UNSUPPORTED["image/svg+xml"], "image/png", 422, "picture"),
            (webp[:len(webp) // 2], "image/webp", 422, "picture"),
            (webp, "image/png", 422, "picture"),
            (webp, "text/plain", 415, "media-type"),
            (b"", "image/png", 413, "too-large"),
            (png(30000, 30000), "image/png", 413, "too-large")):
        response = post_image(node, token, data, kind)
        assert (response.status, response.problem) == (status, problem), (kind, response)
    detail = json.loads(post_image(node, token, webp, "image/png").content)["detail"]
    assert detail == "the declared type is image/png, but the content is image/webp"
    assert post_image(node, None, webp).status == 401


def test_decoder_crash_fails_only_one_request(fresh_node):
    node, token = fresh_node, new_token(fresh_node)
    big = encode_image(quadrant_image(7000, 7000), "PNG", compress_level=1)     # slow to decode
    with ThreadPoolExecutor(2) as pool:
        victim = pool.submit(post_image, node, token, big, "image/png")
        os.kill(wait_for_child(node.process.process.pid, "quipu-image"), signal.SIGSEGV)
        response = victim.result()
    assert (response.status, response.problem) == (422, "picture"), response
    assert "crashed" in json.loads(response.content)["detail"]
    assert post_image(node, token, encode_image(quadrant_image(), "PNG"), "image/png").status == 201
    assert not children(node.process.process.pid)
