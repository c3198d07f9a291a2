"""Shows a page in WebKitGTK, and runs scripts in it for webkit.ts.

usage: webkit.py URL MODE DIRECTORY

MODE is "default", "private", or "file-system", which enables the unfinished File System API.
Each line of standard input is a JSON string with the body of an async function that returns a
string. The output has one line for each, with a "result" or an "error".
"""
import json
import sys

import gi

gi.require_version("Gtk", "3.0")
gi.require_version("WebKit2", "4.1")
from gi.repository import GLib, Gtk, WebKit2

FILE_SYSTEM_FEATURES = {"StorageAPI", "StorageAPIEstimate", "FileSystem", "AccessHandle"}


def create_view(mode, directory):
    if mode == "private":
        manager = WebKit2.WebsiteDataManager.new_ephemeral()
    else:
        manager = WebKit2.WebsiteDataManager(base_data_directory=directory,
                                             base_cache_directory=directory)
    view = WebKit2.WebView.new_with_context(
        WebKit2.WebContext.new_with_website_data_manager(manager))
    features = WebKit2.Settings.get_all_features()
    for feature in map(features.get, range(features.get_length())):
        if mode == "file-system" and feature.get_identifier() in FILE_SYSTEM_FEATURES:
            view.get_settings().set_feature_enabled(feature, True)
    view.get_user_content_manager().add_script(WebKit2.UserScript(
        "window.problems = [];"
        "addEventListener('error', (e) => e.error && problems.push(e.message));"
        "addEventListener('unhandledrejection', (e) => problems.push(String(e.reason)));"
        "addEventListener('securitypolicyviolation', (e) => problems.push(e.violatedDirective));",
        WebKit2.UserContentInjectedFrames.TOP_FRAME, WebKit2.UserScriptInjectionTime.START))
    return view


def print_outcome(view, task):
    try:
        outcome = {"result": view.call_async_javascript_function_finish(task).to_string()}
    except GLib.Error as error:
        outcome = {"error": error.message}
    print(json.dumps(outcome), flush=True)


def run_script(_source, _condition, view):
    line = sys.stdin.readline()
    if line:
        view.call_async_javascript_function(json.loads(line), -1, None, None, None, None,
                                            print_outcome)
    else:
        Gtk.main_quit()
    return bool(line)


def main(url, mode, directory):
    view = create_view(mode, directory)
    Gtk.Window(default_width=1280, default_height=800, child=view).show_all()
    view.load_uri(url)
    GLib.io_add_watch(sys.stdin, GLib.PRIORITY_DEFAULT, GLib.IO_IN | GLib.IO_HUP, run_script, view)
    Gtk.main()


main(*sys.argv[1:])
