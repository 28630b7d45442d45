"""Turns keys into the environment variables of a command."""

from __future__ import annotations

import fnmatch
import os
import re
import sys
from typing import TYPE_CHECKING

from anchor.agent.delivery.target import DeliveryError
from anchor.formats import env_file
from anchor.formats.keys import RenderError
from anchor.reports.lines import show_key

if TYPE_CHECKING:
    from collections.abc import Container, Sequence

    from anchor.formats.keys import Keys

# Variables that name code to run, or where to find it. Otherwise the permission to write one key
# would be the permission to run anything on each host. The lines cover the loader and libc, shells,
# helper programs, interpreters, build tools, and libraries that load plugins.
_PROTECTED = """
    PATH HOME LD_* DYLD_* _RLD* LDR_* LIBPATH SHLIB_PATH GCONV_PATH GLIBC_TUNABLES LOCPATH NLSPATH
    GETCONF_DIR XDG_CONFIG_* XDG_DATA_* ANCHOR_*
    SHELL ENV BASH_* BASHOPTS SHELLOPTS IFS CDPATH FPATH PS0 PS1 PS2 PS4 PROMPT_COMMAND ZDOTDIR
    EDITOR VISUAL PAGER MANPAGER BROWSER LESSOPEN LESSCLOSE *_ASKPASS SUDO_EDITOR SYSTEMD_PAGER
    VIMINIT EXINIT TAR_OPTIONS RSYNC_RSH RSYNC_CONNECT_PROG KUBECONFIG AWS_CONFIG_FILE
    GIT_SSH GIT_SSH_COMMAND GIT_CONFIG* GIT_EXEC_PATH GIT_EXTERNAL_DIFF GIT_*EDITOR GIT_PAGER
    GIT_PROXY_COMMAND GIT_TEMPLATE_DIR GIT_DIR GIT_COMMON_DIR GIT_ALLOW_PROTOCOL
    PYTHON* __PYVENV_LAUNCHER__ VIRTUAL_ENV GUNICORN_CMD_ARGS
    NODE_OPTIONS NODE_PATH NODE_REPL_EXTERNAL_MODULE NPM_CONFIG_* BUN_OPTIONS ELECTRON_RUN_AS_NODE
    JAVA_HOME JRE_HOME CLASSPATH *JAVA_OPTIONS *JAVA_OPTS JAVA_TOOL_OPTIONS JVM_OPTS CATALINA_OPTS
    PERL5* PERLLIB PERLIO* RUBYOPT RUBYLIB RUBYPATH RUBYSHELL RUBYGEMS_GEMDEPS GEM_HOME GEM_PATH
    BUNDLE_GEMFILE BUNDLE_PATH PHPRC PHP_INI_SCAN_DIR LUA_INIT* LUA_PATH* LUA_CPATH* TCLLIBPATH
    TCL_LIBRARY AWKPATH AWKLIBPATH R_PROFILE* R_ENVIRON* R_LIBS* JULIA_LOAD_PATH JULIA_DEPOT_PATH
    ERL_*FLAGS ERL_LIBS ELIXIR_ERL_OPTIONS DOTNET_STARTUP_HOOKS DOTNET_ADDITIONAL_DEPS DOTNET_ROOT*
    CORECLR_* COR_PROFILER* MONO_PATH MONO_ENV_OPTIONS PSMODULEPATH
    CC CXX MAKEFLAGS MAKEFILES GOFLAGS GOROOT GOTOOLCHAIN RUSTC RUSTC_*WRAPPER RUSTFLAGS CARGO_HOME
    MAVEN_OPTS GRADLE_OPTS PIP_*INDEX_URL PIP_CONFIG_FILE
    OPENSSL_CONF* OPENSSL_ENGINES OPENSSL_MODULES KRB5_CONFIG SASL_PATH ODBCINI ODBCSYSINI
    GTK_MODULES GTK_PATH GIO_*MODULE* QT_*PLUGIN_PATH GST_PLUGIN_* LIBGL_DRIVERS_PATH
""".split()  # noqa: SIM905 - a list would take twice the lines
_PROTECTED_NAME = re.compile("|".join(map(fnmatch.translate, _PROTECTED)))

# Common names that those patterns match, but that select no code. LD_ is also LaunchDarkly's
# prefix. PYTHONWARNINGS and PYTHONBREAKPOINT do not belong here, because they import modules.
_HARMLESS = """
    PYTHONUNBUFFERED PYTHONDONTWRITEBYTECODE PYTHONFAULTHANDLER PYTHONHASHSEED PYTHONIOENCODING
    PYTHONUTF8 PYTHONASYNCIODEBUG PYTHONTRACEMALLOC PYTHON_COLORS PYTHON_ENV
    LD_SDK_KEY LD_MOBILE_KEY LD_CLIENT_ID LD_CLIENT_SIDE_ID LD_API_KEY LD_ACCESS_TOKEN
    LD_PROJECT_KEY NPM_CONFIG_LOGLEVEL NPM_CONFIG_COLOR NPM_CONFIG_FUND NPM_CONFIG_UPDATE_NOTIFIER
""".split()  # noqa: SIM905 - as above

_POINTER_BYTES = 8
_MAX_TOTAL_BYTES = 6 * 2**20  # Linux's limit, however large the stack may be
_RESERVED_BYTES = 8192  # for the program's path, and the interpreter of a script


def variables_of(
    keys: Keys, allowed: Container[str], command: Sequence[str], *, keep_case: bool = False
) -> dict[str, bytes]:
    """Return the variables. Raises DeliveryError if the command cannot or may not get them."""
    for prefix, names in keys.prefixes.items():  # This is quick even for a million keys.
        if sum(len(each) + _POINTER_BYTES for each in names if each[-1:] != b"/") > _total_limit():
            advice = "use a longer prefix, or deliver them as a file with sync"
            raise _error(prefix, f"{len(names)} keys do not fit in an environment; {advice}")
    try:
        return _checked_variables(keys, allowed, command, keep_case=keep_case)
    except DeliveryError:  # As in the format env, folders are skipped only if they cause an error.
        return _checked_variables(keys.without_folders(), allowed, command, keep_case=keep_case)


def _checked_variables(
    keys: Keys, allowed: Container[str], command: Sequence[str], *, keep_case: bool
) -> dict[str, bytes]:
    try:
        names = env_file.variables_of(keys, keep_case=keep_case)
    except RenderError as error:
        raise DeliveryError(str(error)) from None
    sources = {name: keys.key_of(relative) for name, relative in names.items()}
    variables = {name: keys.keys[relative] for name, relative in names.items()}
    for name in variables:
        if name not in allowed and _is_protected(name):
            reason = f"sets {name}, which chooses the code that runs; --allow {name} permits that"
            raise _error(sources[name], reason)
    _check_sizes(variables, sources, command)
    return variables


def _is_protected(name: str) -> bool:
    name = name.upper()  # Some programs ignore the case, as npm does in npm_config_script_shell.
    return name not in _HARMLESS and _PROTECTED_NAME.match(name) is not None


def _check_sizes(
    variables: dict[str, bytes], sources: dict[str, bytes], command: Sequence[str]
) -> None:
    """Apply the limits of execve(2), so that a command is not stopped for one that cannot start."""
    if not variables:
        return
    sizes = {name: len(name) + len(value) + 2 for name, value in variables.items()}
    largest = max(sizes, key=sizes.__getitem__)
    advice = "deliver it as a file with sync"
    if sys.platform == "linux" and sizes[largest] > (limit := 32 * os.sysconf("SC_PAGE_SIZE")):
        reason = f"needs {sizes[largest]} bytes, and a variable can have {limit}; {advice}"
        raise _error(sources[largest], reason)
    inherited = [f"{name}={value}" for name, value in os.environ.items() if name not in variables]
    others = [len(os.fsencode(text)) + 1 for text in (*command, *inherited)]
    total = sum(size + _POINTER_BYTES for size in (*sizes.values(), *others))
    if total > (limit := _total_limit()):
        reason = f"is the largest in an environment of {total} bytes, where {limit} fit; {advice}"
        raise _error(sources[largest], reason)


def _total_limit() -> int:
    return min(os.sysconf("SC_ARG_MAX"), _MAX_TOTAL_BYTES) - _RESERVED_BYTES


def _error(key: bytes, reason: str) -> DeliveryError:
    return DeliveryError(f"{show_key(key)}: {reason}")
