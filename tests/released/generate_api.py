#!/usr/bin/env python3
"""Prints a Rust program that uses every promised item of a release, so that the compiler detects incompatible changes.

    generate_api.py RELEASE target/doc/milena*.json > tests/released/api_RELEASE.rs

The input is rustdoc's JSON for that release; docs/internals/testing.md has the command. The program imports every path, calls every
function with its exact signature, builds every struct and variant, matches exhaustive enums without a wildcard, implements
every trait with its required methods only, and requires every trait implementation.
"""
import json
import re
import sys
from collections import deque
from collections.abc import Iterator
from typing import Any

Json = Any

PROMISED = {"broker", "cli", "client", "config", "model", "protocol", "record", "security", "simulation", "storage", "testing"}
# rustdoc names a foreign type by the module that defines it, which is often private.
PUBLIC_PATHS = [
    (r"^(alloc|core)::", "std::"),
    (r"^std::(collections|ops|net|io|future|iter|ptr|num|task)::[a-z_:]+::([A-Z])", r"std::\1::\2"),
    (r"^std::(str|sync::atomic|os::fd)::[a-z_:]+::([A-Z])", r"std::\1::\2"),
    (r"^serde_core::", "serde::"),
    (r"^tokio::io::[a-z_:]+::([A-Z])", r"tokio::io::\1"),
    (r"^kafka_wire::generated::\w+::(\w+::[A-Z])", r"::kafka_wire::\1"),
    (r"^(bytes|futures_core|regex|clap_builder|serde_json|kafka_wire|kafka_wire_core)::[a-z_0-9:]+::([A-Z])", r"\1::\2"),
    (r"^clap_builder::", "clap::"),
    (r"^std::(boxed|clone|cmp|convert|default|marker|option|result|string|vec)::(?!Ordering|PhantomData|Infallible)", ""),
]
UNCHECKED_TRAITS = {"StructuralPartialEq", "Freeze", "UnsafeUnpin", "UnwindSafe", "RefUnwindSafe", "Drop", "Message", "Handler"}


class Api:
    """The items of a release, with the paths under which programs reach them."""

    def __init__(self, files: list[str]) -> None:
        self.items: dict[str, Json] = {}
        self.canonical: dict[str, str] = {}
        for file in files:
            with open(file) as text:
                self._load(json.load(text))
        self.by_canonical = {self.canonical[key]: key for key in self.items if key in self.canonical}
        self.paths: dict[str, list[str]] = {}
        queue = deque([(self.by_canonical["milena"], "milena")])
        while queue:
            module, prefix = queue.popleft()
            for name, key in self._children(module):
                if not is_promised(f"{prefix}::{name}"):
                    continue
                self.paths.setdefault(key, []).append(f"{prefix}::{name}")
                if "module" in self.items.get(key, {}).get("inner", {}):
                    queue.append((key, f"{prefix}::{name}"))

    def _load(self, crate: Json) -> None:
        name = crate["index"][str(crate["root"])]["name"]
        self.items |= {f"{name}#{number}": {**item, "crate": name} for number, item in crate["index"].items()}
        self.canonical |= {f"{name}#{number}": "::".join(entry["path"]) for number, entry in crate["paths"].items()}

    def key(self, crate: str, number: int) -> str:
        """Return the key of the item that `crate` knows under `number`, following it into the crate that defines it."""
        key = f"{crate}#{number}"
        return key if key in self.items else self.by_canonical.get(self.canonical.get(key, ""), key)

    def _children(self, module: str) -> Iterator[tuple[str, str]]:
        crate = self.items[module]["crate"]
        for number in self.items[module]["inner"]["module"]["items"]:
            item = self.items[self.key(crate, number)]
            use = item["inner"].get("use")
            if use is None:
                yield item["name"], self.key(crate, number)
            elif not use["is_glob"]:
                yield use["name"], self.key(crate, use["id"])
            elif "module" in self.items.get(self.key(crate, use["id"]), {}).get("inner", {}):
                yield from self._children(self.key(crate, use["id"]))

    def path(self, key: str) -> str:
        """Return a path to an item. Raises KeyError for an item of Milena without a promised path."""
        if key in self.paths:
            return self.paths[key][0]
        path = self.canonical[key]
        if path.startswith("milena"):
            raise KeyError(path)
        for pattern, replacement in PUBLIC_PATHS:
            path = re.sub(pattern, replacement, path)
        return path


def is_promised(path: str) -> bool:
    return path.split("::")[1] in PROMISED


class Printer:
    """Prints the types of one item as Rust source."""

    def __init__(self, api: Api, crate: str, self_type: str = "Self") -> None:
        self.api = api
        self.crate = crate
        self.self_type = self_type
        # Replaces elided lifetimes: a free function has no `&self` to infer them from.
        self.elided = ""

    def item(self, number: int) -> Json:
        return self.api.items[self.api.key(self.crate, number)]

    def lifetime(self, name: str | None) -> str:
        return self.elided if name in (None, "'_") and self.elided else name or ""

    def type(self, node: Json) -> str:
        ((kind, value),) = node.items()
        match kind:
            case "resolved_path":
                return self.path(value)
            case "generic":
                return self.self_type if value == "Self" else str(value)
            case "primitive":
                return "!" if value == "never" else str(value)
            case "tuple":
                return "(" + "".join(f"{self.type(part)}, " for part in value).rstrip() + ")"
            case "slice":
                return f"[{self.type(value)}]"
            case "array":
                return f"[{self.type(value['type'])}; {value['len']}]"
            case "borrowed_ref":
                inner = self.type(value["type"])
                inner = f"({inner})" if inner.startswith(("dyn ", "impl ")) and "+" in inner else inner
                return "&" + f"{self.lifetime(value['lifetime'])} {'mut ' * value['is_mutable']}{inner}".lstrip()
            case "impl_trait":
                return "impl " + self.bounds(value)
            case "dyn_trait":
                traits = [self.binder(one) + self.path(one["trait"]) for one in value["traits"]]
                return "dyn " + " + ".join(traits + [self.lifetime(value["lifetime"])] * bool(value["lifetime"]))
            case "function_pointer":
                return "fn" + self.parenthesized([one for _, one in value["sig"]["inputs"]], value["sig"]["output"])
            case "qualified_path":
                return f"<{self.type(value['self_type'])} as {self.path(value['trait'])}>::{value['name']}"
        raise ValueError(f"unsupported type {node}")

    def binder(self, node: Json) -> str:
        names = ", ".join(param["name"] for param in node["generic_params"])
        return f"for<{names}> " if names else ""

    def parenthesized(self, inputs: list[Json], output: Json) -> str:
        inner = Printer(self.api, self.crate, self.self_type)
        return f"({', '.join(map(inner.type, inputs))})" + (f" -> {inner.type(output)}" if output else "")

    def path(self, node: Json) -> str:
        name = self.api.path(self.api.key(self.crate, node["id"]))
        arguments = node["args"] or {}
        if "parenthesized" in arguments:
            return name + self.parenthesized(arguments["parenthesized"]["inputs"], arguments["parenthesized"]["output"])
        bracketed = arguments.get("angle_bracketed", {"args": [], "constraints": []})
        parts = [self.argument(one) for one in bracketed["args"]]
        for constraint in bracketed["constraints"]:
            binding = constraint["binding"]
            rest = f" = {self.type(binding['equality']['type'])}" if "equality" in binding else f": {self.bounds(binding['constraint'])}"
            parts.append(constraint["name"] + rest)
        return name + angled(parts)

    def argument(self, node: Json) -> str:
        if "lifetime" in node:
            return self.lifetime(node["lifetime"])
        return self.type(node["type"]) if "type" in node else str(node["const"]["expr"])

    def bounds(self, nodes: list[Json]) -> str:
        parts = []
        for node in nodes:
            if bound := node.get("trait_bound"):
                parts.append("?" * (bound["modifier"] == "maybe") + self.binder(bound) + self.path(bound["trait"]))
            elif "outlives" in node:
                parts.append(self.lifetime(node["outlives"]))
            else:
                parts.append("use<" + ", ".join(self.lifetime(*one.values()) for one in node["use"]) + ">")
        return " + ".join(parts)

    def generics(self, *nodes: Json) -> tuple[list[str], str]:
        """Return the parameters and the where clause of nested declarations."""
        params, predicates = [], []
        for node in nodes:
            for param in declared(node):
                kind = param["kind"]
                if "const" in kind:
                    params.append(f"const {param['name']}: {self.type(kind['const']['type'])}")
                else:
                    bounds = self.bounds(kind.get("type", {}).get("bounds", []))
                    params.append(param["name"] + (f": {bounds}" if bounds else ""))
            for predicate in node["where_predicates"]:
                if bound := predicate.get("bound_predicate"):
                    predicates.append(f"{self.binder(bound)}{self.type(bound['type'])}: {self.bounds(bound['bounds'])}")
        params.sort(key=lambda param: not param.startswith("'"))
        return params, f" where {', '.join(predicates)}" if predicates else ""

    def call(self, callee: str, function: Json, *outer: Json) -> str:
        """Return a function with the same signature as `function` that calls it."""
        params, where = self.generics(*outer, function["generics"])
        inputs = [self.type(node) for _, node in function["sig"]["inputs"]]
        if inputs and function["sig"]["inputs"][0][0] == "self" and re.match(r"&(?!')", inputs[0]):
            self.elided = "'this"
            params.insert(0, "'this")
            inputs[0] = "&'this " + inputs[0][1:]
        output = f" -> {self.type(function['sig']['output'])}" if function["sig"]["output"] else ""
        self.elided = ""
        header = function["header"]
        types = [param["name"] for param in declared(function["generics"]) if "lifetime" not in param["kind"]]
        body = f"{callee}{'::' * bool(types)}{angled(types)}({arguments(inputs)}){'.await' * header['is_async']}"
        qualifiers = "const " * header["is_const"] + "async " * header["is_async"]
        return f"{qualifiers}fn check{angled(params)}({parameters(inputs)}){output}{where} {{ {body} }}"


def declared(generics: Json) -> list[Json]:
    """Return the generic parameters without those that stand for `impl Trait` arguments."""
    return [param for param in generics["params"] if not param["kind"].get("type", {}).get("is_synthetic")]


def angled(parts: list[str]) -> str:
    return f"<{', '.join(parts)}>" if parts else ""


def parameters(types: list[str]) -> str:
    return ", ".join(f"a{number}: {name}" for number, name in enumerate(types))


def arguments(types: list[str]) -> str:
    return ", ".join(f"a{number}" for number in range(len(types)))


def is_exhaustive(item: Json) -> bool:
    return "non_exhaustive" not in item["attrs"]


def field_checks(printer: Printer, path: str, item: Json, generics: Json) -> Iterator[str]:
    """Yield a full literal of a struct or variant if programs can write one, and else a read of each public field."""
    (inner,) = item["inner"].values()
    shape = next(iter(inner["kind"].values())) if isinstance(inner["kind"], dict) else []
    numbers = shape["fields"] if isinstance(shape, dict) else shape
    hidden = None in numbers or isinstance(shape, dict) and shape["has_stripped_fields"]
    fields = [printer.item(number) for number in numbers if number is not None]
    types = []
    for field in fields:
        try:
            types.append(printer.type(field["inner"]["struct_field"]))
        except KeyError:
            types.append("_")  # A type of a hidden module.
    params, where = printer.generics(generics)
    if is_exhaustive(item) and not hidden and "_" not in types:
        values = ", ".join(f"{field['name']}: a{number}" for number, field in enumerate(fields))
        yield f"fn check{angled(params)}({parameters(types)}) -> {printer.self_type}{where} {{ {path} {{ {values} }} }}"
        return
    for field, name in zip(fields, types, strict=True):
        body = f"if let {path} {{ {field['name']}: field, .. }} = a {{ let _: &{name} = field; }}"
        yield f"fn check{angled(params)}(a: &{printer.self_type}){where} {{ {body} }}"


def impl_checks(printer: Printer, numbers: list[int]) -> Iterator[str]:
    """Yield checks of a type's methods, constants and trait implementations."""
    bounds: dict[str, list[str]] = {}
    for block in (printer.item(number)["inner"]["impl"] for number in numbers):
        if block["blanket_impl"] or block["is_negative"]:
            continue
        printer.self_type = printer.type(block["for"])
        if block["trait"] is None:
            yield from member_checks(printer, f"<{printer.self_type}>", block["items"], block["generics"])
        elif block["trait"]["path"].split("::")[-1] not in UNCHECKED_TRAITS and all(
                "lifetime" in param["kind"] for param in block["generics"]["params"]):
            try:
                bound = printer.path(block["trait"])
            except KeyError:
                continue  # A trait or argument that programs cannot name.
            bounds.setdefault(printer.self_type, []).append(bound)
    for name, traits in bounds.items():
        # A bound without parameters is an error when it does not hold.
        predicate = re.sub(r"'\w+", "'static", f"{name}: {' + '.join(traits)}")
        yield f"fn check() where {re.sub(r'&(?!.static)', '''&'static ''', predicate)} {{}}"


def member_checks(printer: Printer, owner: str, numbers: list[int], *generics: Json) -> Iterator[str]:
    for member in map(printer.item, numbers):
        name = f"{owner}::{member['name']}"
        try:
            if "function" in member["inner"]:
                yield printer.call(name, member["inner"]["function"], *generics)
            elif "assoc_const" in member["inner"]:
                params, where = printer.generics(*generics)
                yield f"fn check{angled(params)}(){where} {{ let _: {printer.type(member['inner']['assoc_const']['type'])} = {name}; }}"
        except KeyError:
            printer.elided = ""
            yield f"fn check() {{ let _ = {name}; }}"  # The signature has a type that programs cannot name.


def trait_checks(printer: Printer, path: str, trait: Json) -> Iterator[str]:
    """Yield an implementation with the required methods only, and calls of all methods."""
    members = [printer.item(number) for number in trait["items"]]
    if all("function" in member["inner"] for member in members):
        methods = []
        for member in members:
            function = member["inner"]["function"]
            if not function["has_body"]:
                params, where = printer.generics(function["generics"])
                inputs = [f"{'self' if name == 'self' else '_'}: {printer.type(node)}" for name, node in function["sig"]["inputs"]]
                output = f" -> {printer.type(function['sig']['output'])}" if function["sig"]["output"] else ""
                methods.append(f"fn {member['name']}{angled(params)}({', '.join(inputs)}){output}{where} {{ unimplemented!() }}")
        yield f"#[derive(Debug)] struct Own; impl {path} for Own {{ {' '.join(methods)} }}"
    printer.self_type = "This"
    for check in member_checks(printer, f"<This as {path}>", trait["items"]):
        yield re.sub(r"fn check(?:<((?:'\w+(?:, )?)*)(.*?)>)?\(", lambda found: "fn check" + angled(
            [part.strip(", ") for part in (found[1], f"This: {path}", found[2]) if part]) + "(", check, count=1)
    if trait["is_dyn_compatible"]:
        yield f"fn check(_: &dyn {path}) {{}}"


def checks(api: Api, key: str) -> Iterator[str]:
    item = api.items[key]
    path = api.path(key)
    ((kind, inner),) = item["inner"].items()
    printer = Printer(api, item["crate"])
    if kind in ("struct", "enum", "type_alias"):
        generics = inner["generics"]
        printer.self_type = path + angled([param["name"] for param in generics["params"]])
        params, where = printer.generics(generics)
    match kind:
        case "function":
            yield printer.call(path, inner)
        case "constant":
            yield f"const _: {printer.type(inner['type'])} = {path};"
        case "type_alias":
            yield f"fn check{angled(params)}(a: {printer.self_type}) -> {printer.type(inner['type'])} {{ a }}"
        case "trait":
            yield from trait_checks(printer, path, inner)
        case "struct":
            yield from field_checks(printer, path, item, generics)
            yield from impl_checks(printer, inner["impls"])
        case "enum":
            variants = [printer.item(number) for number in inner["variants"]]
            for variant in variants:
                yield from field_checks(printer, f"{path}::{variant['name']}", variant, generics)
            if is_exhaustive(item) and not inner["has_stripped_variants"]:
                arms = " ".join(f"E::{variant['name']} {{ .. }} => {{}}" for variant in variants)
                yield f"fn check{angled(params)}(a: {printer.self_type}){where} {{ use {path} as E; match a {{ {arms} }} }}"
            yield from impl_checks(printer, inner["impls"])


def main() -> None:
    release, *files = sys.argv[1:]
    api = Api(files)
    print(f"//! Uses every promised item of release `{release}`. Generated by `generate_api.py`; never edit it.")
    print("//!\n//! A compile error here means that a change breaks programs written against that release.\n")
    print("#![allow(warnings, clippy::all)]")
    for key, paths in sorted(api.paths.items(), key=lambda entry: api.path(entry[0])):
        print("\n" + " ".join(f"use {path} as _;" for path in paths))
        for check in checks(api, key) if key in api.items else ():
            print(f"const _: () = {{ {check} }};")


if __name__ == "__main__":
    main()
