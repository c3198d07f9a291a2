"""quipu-image with pictures that others made (Pillow, libheif's encoder, Debian's
packages), and the sandbox around it, seen from outside."""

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

from lib.checked import BUILD, CHECKED, SLOW
from lib.tus import Upload, call
from lib.waiting import until

pytestmark = pytest.mark.skipif(BUILD.name == "tsan", reason="left out: see the Makefile")
PROGRAM = BUILD / "quipu-image"
BROKEN, USAGE, REFUSED, TOO_LARGE, NO_SANDBOX = 1, 2, 3, 4, 5
CORNERS = {(0, 0): (220, 30, 30), (1, 0): (30, 200, 30), (0, 1): (30, 30, 220),
           (1, 1): (230, 220, 40)}
PLACE = b"Drottninggatan"     # where a picture was taken, spelt out


def run(data, *args, want=0, **more):
    done = subprocess.run([PROGRAM, *map(str, args)], input=data, capture_output=True,
                          timeout=60 * SLOW, **more)
    assert done.returncode == want, (done.returncode, done.stderr)
    if want:
        assert not done.stdout and done.stderr.count(b"\n") == 1, done.stderr
        return done.stderr.decode()
    line, _, rest = done.stdout.partition(b"\n")
    head = json.loads(line)
    assert len(rest) == head["length"] + head["thumbnail"] and not done.stderr
    head["bytes"], head["small"] = rest[:head["length"]], rest[head["length"]:]
    return head


def opened(data):
    image = Image.open(io.BytesIO(data))
    image.load()
    return image


def corners(width=96, height=64):
    """A picture that tells how it is turned."""
    image = Image.new("RGB", (width, height))
    for (x, y), colour in CORNERS.items():
        image.paste(colour, (x * width // 2, y * height // 2, (x + 1) * width // 2,
                             (y + 1) * height // 2))
    return image


def encoded(image, kind, **more):
    out = io.BytesIO()
    image.save(out, kind, **more)
    return out.getvalue()


def is_upright(image, width=96, height=64):
    assert image.size == (width, height)
    rgb = image.convert("RGB")
    for (x, y), colour in CORNERS.items():
        seen = rgb.getpixel(((2 * x + 1) * width // 4, (2 * y + 1) * height // 4))
        assert all(abs(a - b) < 24 for a, b in zip(seen, colour)), (x, y, seen)


def heif(folder, kind):
    """By libheif's encoder, which is not in what is tested."""
    (folder / "in.png").write_bytes(encoded(corners(), "PNG"))
    subprocess.run(["heif-enc", *(["-A"] if kind == "avif" else []), "-q", "90", "-o",
                    folder / f"out.{kind}", folder / "in.png"], check=True,
                   capture_output=True, timeout=60 * SLOW)
    return (folder / f"out.{kind}").read_bytes()


# ---- kinds --------------------------------------------------------------------------

@pytest.mark.parametrize("kind, kept", [
    ("jpeg", "jpeg"), ("png", "png"), ("webp", "webp"), ("gif", "gif"), ("tiff", "png"),
    ("heic", "jpeg"), ("avif", "jpeg")])
def test_what_is_let_through(folder, kind, kept):
    data = (heif(folder, kind) if kind in ("heic", "avif") else
            encoded(corners(), kind))
    for form in ("keep", "jpeg", "png", "webp"):
        made = run(data, "--format", form, "--type", f"image/{kind}", "--thumb")
        want = kept if form == "keep" else form
        assert made["type"] == f"image/{want}" and made["was"] == f"image/{kind}"
        image = opened(made["bytes"])
        assert image.format.lower() == want
        assert (made["width"], made["height"], made["frames"]) == (96, 64, 1)
        is_upright(image)
        is_upright(opened(made["small"]))


OTHERS = {
    "image/svg+xml": b"<?xml version='1.0'?>\n<svg xmlns='http://www.w3.org/2000/svg' "
                     b"width='9' height='9' onload='alert(1)'><script>alert(1)</script></svg>",
    "application/pdf": b"%PDF-1.4\n1 0 obj<</Type/Catalog>>endobj\ntrailer<</Root 1 0 R>>\n%%EOF",
    "text/html": b"<!doctype html><html><script>alert(1)</script></html>",
    "application/gzip": b"\x1f\x8b\x08\0\0\0\0\0\0\3",
    "application/postscript": b"%!PS-Adobe-3.0\n(%pipe%id) (r) file\n",
    "image/bmp": encoded(corners(), "BMP"),
    "image/jp2": encoded(corners(), "JPEG2000"),
    "image/vnd.microsoft.icon": encoded(corners(64, 64), "ICO"),
    "image/vnd.radiance": b"#?RADIANCE\nFORMAT=32-bit_rle_rgbe\n\n-Y 1 +X 1\n\0\0\0\0",
    "application/octet-stream": b"P6 1 1 255\n\0\0\0",
}


@pytest.mark.parametrize("kind", OTHERS)
def test_what_is_not(kind):
    assert f"{kind} is not let through" in run(OTHERS[kind], want=REFUSED)


def test_what_lies():
    jpeg = encoded(corners(), "JPEG")
    assert "it says image/png and is image/jpeg" in run(jpeg, "--type", "image/png",
                                                        want=REFUSED)
    assert "it says image/jpeg and is image/svg+xml" in run(
        OTHERS["image/svg+xml"], "--type", "image/jpeg", want=REFUSED)
    assert run(jpeg, "--type", "IMAGE/JPG; q=1")["was"] == "image/jpeg"
    # The first bytes of one kind in front of another.
    run(b"\xff\xd8\xff" + OTHERS["image/svg+xml"], want=BROKEN)
    run(b"GIF89a" + jpeg, want=BROKEN)
    assert "nothing at all" in run(b"", want=REFUSED)


# ---- what goes along, and what does not -----------------------------------------------

def exif(orientation=1):
    tags = Image.Exif()
    tags[0x0112] = orientation
    tags[0x010f] = "Maker of cameras"
    tags[0x8825] = {1: "N", 2: (59.0, 19.0, 58.8), 3: "E", 4: (18.0, 3.0, 46.1),
                    27: b"ASCII\0\0\0" + PLACE}
    return tags


@pytest.mark.parametrize("turn", range(1, 9))
def test_it_is_upright(turn):
    upright = corners()
    # What a camera that was held like that would have stored.
    back = {2: Image.Transpose.FLIP_LEFT_RIGHT, 3: Image.Transpose.ROTATE_180,
            4: Image.Transpose.FLIP_TOP_BOTTOM, 5: Image.Transpose.TRANSPOSE,
            6: Image.Transpose.ROTATE_90, 7: Image.Transpose.TRANSVERSE,
            8: Image.Transpose.ROTATE_270}
    stored = upright.transpose(back[turn]) if turn in back else upright
    data = encoded(stored, "JPEG", quality=95, exif=exif(turn))
    is_upright(ImageOps.exif_transpose(opened(data)))
    made = run(data, "--thumb")
    assert (made["width"], made["height"]) == (96, 64)
    is_upright(opened(made["bytes"]))
    is_upright(opened(made["small"]))


@pytest.mark.parametrize("kind", ["JPEG", "PNG", "WEBP", "TIFF"])
def test_nobody_learns_where_it_was(kind):
    more = {"xmp": b"<x:xmpmeta>" + PLACE + b"</x:xmpmeta>"} if kind == "WEBP" else {}
    if kind == "JPEG":
        more["comment"] = PLACE
    data = encoded(corners(), kind, exif=exif().tobytes(),
                   icc_profile=ImageCms.ImageCmsProfile(
                       ImageCms.createProfile("sRGB")).tobytes(), **more)
    archive = io.BytesIO()
    with zipfile.ZipFile(archive, "w") as z:
        z.writestr("hidden", PLACE)
    data += archive.getvalue()
    assert PLACE in data and b"Maker of cameras" in data
    for form in ("keep", "jpeg", "png", "webp"):
        made = run(data, "--format", form, "--thumb")
        everything = made["bytes"] + made["small"]
        for word in (PLACE, b"Maker", b"Exif", b"EXIF", b"eXIf", b"GPS", b"xmp", b"PK\3\4",
                     b"ICC_PROFILE", b"iCCP", b"ICCP", b"acsp", b"vips"):
            assert word not in everything, word
        image = opened(made["bytes"])
        assert not dict(image.getexif()) and "icc_profile" not in image.info
        is_upright(image)


def test_colours_are_those_of_its_profile():
    """A profile that calls red what others call green, and the other way."""
    profile = bytearray(ImageCms.ImageCmsProfile(ImageCms.createProfile("sRGB")).tobytes())
    for at in range(132, 132 + 12 * struct.unpack_from(">I", profile, 128)[0], 12):
        name = bytes(profile[at:at + 4])
        profile[at:at + 4] = {b"rXYZ": b"gXYZ", b"gXYZ": b"rXYZ"}.get(name, name)
    red = Image.new("RGB", (16, 16), (250, 0, 0))
    for kind in ("PNG", "JPEG"):
        made = run(encoded(red, kind, icc_profile=bytes(profile)), "--format", "png")
        r, g, b = opened(made["bytes"]).convert("RGB").getpixel((8, 8))
        assert g > 230 and r < 40 and b < 40, (r, g, b)


def test_transparency_stays_or_becomes_white():
    image = corners().convert("RGBA")
    image.putpixel((0, 0), (0, 0, 0, 0))
    image.paste((9, 9, 9, 0), (0, 0, 20, 20))
    data = encoded(image, "PNG")
    for form in ("png", "webp"):
        assert opened(run(data, "--format", form)["bytes"]).getpixel((5, 5))[3] == 0
    assert min(opened(run(data, "--format", "jpeg")["bytes"]).getpixel((5, 5))) > 240


def test_grey_deep_and_printed_ones():
    grey = corners().convert("L")
    for image, kind in ((grey, "PNG"), (grey, "JPEG"), (corners().convert("CMYK"), "JPEG"),
                        (corners().convert("P"), "PNG"), (grey.convert("1"), "PNG"),
                        (grey.convert("I;16") if hasattr(grey, "x") else grey, "TIFF")):
        made = run(encoded(image, kind), "--format", "png", "--thumb")
        assert opened(made["bytes"]).mode in ("L", "RGB")
        want = image.convert("RGB").getpixel((24, 16))
        seen = opened(made["bytes"]).convert("RGB").getpixel((24, 16))
        assert all(abs(a - b) < 40 for a, b in zip(want, seen)), (image.mode, kind, seen)


# ---- real ones ----------------------------------------------------------------------------

def average(image):
    small = image.convert("RGBA").convert("RGB").resize((1, 1), Image.Resampling.BOX)
    return small.getpixel((0, 0))


def test_pictures_of_debian_packages():
    """A photograph, maps, icons; and drawings, which are refused."""
    listed = subprocess.run(["dpkg", "-L", "xplanet-images", "python-matplotlib-data"], check=True,
                            capture_output=True, text=True).stdout.splitlines()
    made = refused = 0
    for path in map(Path, listed):
        if path.suffix in (".svg", ".pdf"):
            refused += 1
            if refused <= 6:
                run(path.read_bytes(), want=REFUSED)
        elif path.suffix in (".jpg", ".png"):
            made += 1
            old = opened(path.read_bytes())
            new = run(path.read_bytes(), "--thumb")
            image = opened(new["bytes"])
            assert image.size == old.size and image.format == old.format, path
            assert all(abs(a - b) < 6 for a, b in zip(average(old), average(image))), path
            assert not {"photoshop", "comment"} & set(image.info), path
            assert 0 < new["thumbnail"] <= 4096 and len(new["blurhash"]) == 28
    assert made >= 30 and refused >= 20, (made, refused)


# ---- sizes, animations ------------------------------------------------------------------

def test_sizes(folder):
    data = encoded(corners(960, 640), "JPEG", quality=95)
    made = run(data, "--edge", 300, "--format", "webp", "--thumb")
    assert (made["width"], made["height"]) == (300, 200)
    is_upright(opened(made["bytes"]), 300, 200)
    assert max(opened(made["small"]).size) == 160
    assert run(data, "--edge", 5000)["width"] == 960    # none grows
    assert run(encoded(corners(3, 640), "PNG"), "--edge", 64, "--thumb")["width"] == 1
    # The worst that there is for a small one: noise.
    noise = Image.frombytes("RGB", (640, 480), os.urandom(640 * 480 * 3))
    small = run(encoded(noise, "PNG"), "--thumb")["small"]
    assert 0 < len(small) <= 4096 and opened(small).size[0] >= 32


def frames(n, width=40, height=30):
    return [Image.new("RGB", (width, height), (250 * i // n, 60, 250 - 250 * i // n))
            for i in range(n)]


@pytest.mark.parametrize("kind", ["GIF", "WEBP"])
def test_animations(kind):
    first, *more = frames(12)
    data = encoded(first, kind, save_all=True, append_images=more, duration=70, loop=0)
    assert opened(data).n_frames == 12
    for args, count in (((), 12), (("--format", "webp", "--edge", 20), 12), (("--still",), 1),
                        (("--format", "png"), 1)):
        made = run(data, "--thumb", *args)
        image = opened(made["bytes"])
        assert made["frames"] == getattr(image, "n_frames", 1) == count
        assert image.size == (made["width"], made["height"])
        if count > 1:
            image.seek(11)
            assert image.convert("RGB").getpixel((5, 5))[0] > 200
            assert image.info["duration"] == 70
        assert getattr(opened(made["small"]), "n_frames", 1) == 1
    assert "12 frame" in run(data, "--max-pixels", 40 * 30 * 11, want=TOO_LARGE)


# ---- bombs, cuts -----------------------------------------------------------------------------

def png(width, height, bits=1, colour=0, rows=b"", chunks=b""):
    def chunk(name, body):
        return (struct.pack(">I", len(body)) + name + body +
                struct.pack(">I", zlib.crc32(name + body)))
    head = struct.pack(">IIBBBBB", width, height, bits, colour, 0, 0, 0)
    return (b"\x89PNG\r\n\x1a\n" + chunk(b"IHDR", head) + chunks +
            chunk(b"IDAT", rows) + chunk(b"IEND", b""))


def test_bombs():
    def cost(data, *args, want):
        before = resource.getrusage(resource.RUSAGE_CHILDREN).ru_utime
        said = run(data, *args, want=want)
        return said, resource.getrusage(resource.RUSAGE_CHILDREN).ru_utime - before
    rows = zlib.compress(bytes(1 + 30000 // 8) * 30000)
    bomb = png(30000, 30000, rows=rows)
    assert len(bomb) < 200_000
    said, spent = cost(bomb, want=TOO_LARGE)
    assert "30000 x 30000 pixels" in said and spent < 2 * SLOW
    if not CHECKED:     # their shadow memory has no limit
        said, spent = cost(png(60000, 60000, rows=rows), "--max-pixels", 10**10,
                           want=TOO_LARGE)
        assert "memory" in said and spent < 2
    # A screen of 65,535 pixels each way, with nothing on it.
    gif = b"GIF89a\xff\xff\xff\xff\0\0\0,\0\0\0\0\xff\xff\xff\xff\0\2\2D\1\0;"
    run(gif, want=TOO_LARGE)
    first, *more = [Image.new("L", (1, 1), i % 2 * 255) for i in range(1001)]
    many = encoded(first, "GIF", save_all=True, append_images=more)
    assert "1001 frames" in run(many, want=TOO_LARGE)
    jpeg = encoded(corners(), "JPEG")
    assert "more than 100 bytes" in run(jpeg, "--max-bytes", 100, want=TOO_LARGE)


def test_cuts():
    """Less than the whole is refused, wherever it ends; and never by a crash."""
    noise = Image.frombytes("RGB", (64, 48), bytes(i * i % 251 for i in range(64 * 48 * 3)))
    for kind in ("JPEG", "PNG", "WEBP", "TIFF"):
        data = encoded(noise, kind)
        run(data)
        for part in (0.02, 0.3, 0.6, 0.9):
            done = subprocess.run([PROGRAM], input=data[:int(len(data) * part)],
                                  capture_output=True, timeout=60 * SLOW)
            assert done.returncode in (BROKEN, REFUSED) and not done.stdout, (kind, part)


# ---- the sandbox ---------------------------------------------------------------------------------

def test_each_part_holds():
    done = subprocess.run([PROGRAM, "--check"], capture_output=True, text=True,
                          timeout=60 * SLOW)
    refused = json.loads(done.stdout)
    assert done.returncode == 0, refused
    for deed in ("open a file", "make a socket", "connect to a port", "run a program",
                 "make a process", "signal another", "map code"):
        assert "seccomp" in refused[deed], refused
    assert {"landlock", "limits"} <= set(refused["open a file"])
    assert "landlock" in refused["run a program"]
    assert CHECKED or refused["take all memory"] == ["limits"]


def test_it_is_locked_before_it_reads():
    """Seen by the kernel's own account, while it waits for the first byte."""
    def field(name):
        text = Path(f"/proc/{waits.pid}/status").read_text()
        return next(line.split()[1] for line in text.splitlines()
                    if line.startswith(name + ":"))
    with open("/etc/passwd") as inherited:
        waits = subprocess.Popen([PROGRAM], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                 pass_fds=[inherited.fileno()])
        try:
            until(lambda: field("Seccomp") == "2", "a filter")
            assert field("NoNewPrivs") == "1" and field("Threads") == "1"
            limits = Path(f"/proc/{waits.pid}/limits").read_text()
            assert "Max open files            0 " in limits
            assert "Max core file size        0 " in limits
            if os.geteuid() == 0:
                assert sorted(os.listdir(f"/proc/{waits.pid}/fd")) == ["0", "1", "2"]
            waits.send_signal(signal.SIGKILL)
            assert waits.wait(10) == -signal.SIGKILL
        finally:
            waits.kill()
            waits.communicate()
    assert run(encoded(corners(), "PNG"))["width"] == 96


@pytest.mark.parametrize("call, lacks", [("landlock_create_ruleset", "landlock"),
                                         ("seccomp", "seccomp")])
def test_a_kernel_that_lacks_a_part(call, lacks):
    def lack():
        f = seccomp.SyscallFilter(seccomp.ALLOW)
        f.add_rule(seccomp.ERRNO(38), call)     # ENOSYS
        if call == "seccomp":
            f.add_rule(seccomp.ERRNO(22), "prctl", seccomp.Arg(0, seccomp.EQ, 22))
        f.load()
    data = encoded(corners(), "PNG")
    whole = run(data, "--require-sandbox")
    assert whole["seccomp"] and whole["landlock"] and whole["limits"]
    assert not run(data, preexec_fn=lack)[lacks]
    said = run(data, "--require-sandbox", preexec_fn=lack, want=NO_SANDBOX)
    assert lacks in said.lower()


# ---- for everybody: POST /v1/pictures ----------------------------------------------------

def offer(node, token, data, kind="image/jpeg"):
    return call(node.address, "POST", "/v1/pictures", token, data, Content_Type=kind)


def token_of(node):
    account, (device,) = node.account()
    return node.token(account, device)


def children(node):
    pid = node.process.process.pid
    return Path(f"/proc/{pid}/task/{pid}/children").read_text().split()


def test_a_picture_for_everybody(node):
    """What is shown was made anew; it belongs to who sent it, and only he takes it away."""
    token = token_of(node)
    data = encoded(corners(2400, 1600), "JPEG", quality=95, exif=exif(1).tobytes())
    answer = offer(node, token, data)
    assert answer.status == 201, answer
    made = json.loads(answer.content)
    url = answer.fields["Location"]
    assert url == f"/v1/pictures/{made['id']}" and (made["width"], made["height"]) == (1024, 683)
    assert len(made["blurhash"]) == 28
    is_upright(opened(base64.urlsafe_b64decode(made["thumbnail"] + "==")), 160, 107)
    shown = call(node.address, "GET", url)
    assert shown.status == 200 and shown.fields["Content-Type"] == "image/webp"
    assert shown.fields["X-Content-Type-Options"] == "nosniff"
    is_upright(opened(shown.content), 1024, 683)
    assert PLACE in data and PLACE not in shown.content and b"Exif" not in shown.content
    part = call(node.address, "GET", url, Range="bytes=8-11")
    assert part.status == 206 and part.content == b"WEBP"
    # Nothing of the old file lies anywhere.
    for file in node.data.rglob("*"):
        assert not file.is_file() or PLACE not in file.read_bytes(), file
    media = url.replace("pictures", "media")
    assert call(node.address, "DELETE", media, token_of(node)).status == 404
    assert call(node.address, "DELETE", media, token).status == 204
    until(lambda: call(node.address, "HEAD", url).status == 404, "gone")


def test_nothing_else_is_shown(node):
    """Neither what came by another way, nor what is no picture."""
    token = token_of(node)
    webp = encoded(corners(), "WEBP")
    sent = Upload(node.address, token, webp).whole()
    assert sent.get().status == 200
    assert call(node.address, "GET", sent.url.replace("media", "pictures")).status == 404
    for data, kind, status, problem in (
            (OTHERS["image/svg+xml"], "image/svg+xml", 422, "picture"),
            (OTHERS["image/svg+xml"], "image/png", 422, "picture"),
            (webp[:len(webp) // 2], "image/webp", 422, "picture"),
            (webp, "image/png", 422, "picture"),
            (webp, "text/plain", 415, "media-type"),
            (b"", "image/png", 413, "too-large"),
            (png(30000, 30000), "image/png", 413, "too-large")):
        answer = offer(node, token, data, kind)
        assert (answer.status, answer.problem) == (status, problem), (kind, answer)
    detail = json.loads(offer(node, token, webp, "image/png").content)["detail"]
    assert detail == "it says image/png and is image/webp"
    assert offer(node, None, webp).status == 401


def test_a_killed_decoder_costs_one_request(fresh_node):
    node, token = fresh_node, token_of(fresh_node)
    big = encoded(corners(7000, 7000), "PNG", compress_level=1)     # to be met at work
    with ThreadPoolExecutor(2) as pool:
        victim = pool.submit(offer, node, token, big, "image/png")
        (pid,) = until(lambda: children(node), "a decoder")
        os.kill(int(pid), signal.SIGSEGV)
        answer = victim.result()
    assert (answer.status, answer.problem) == (422, "picture"), answer
    assert "crashed" in json.loads(answer.content)["detail"]
    assert offer(node, token, encoded(corners(), "PNG"), "image/png").status == 201
    assert not children(node)
