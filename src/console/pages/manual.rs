//! Shows a page of the [manual](crate::manual), such as the runbook of a problem.

use maud::{Html, html};
use pulldown_cmark::{Event, HeadingLevel, Options, Parser, Tag};

use crate::context::Context;
use crate::error::{PageError, Result};
use crate::layout::Page;
use crate::manual;
use crate::params::link;

/// Returns the link to a target such as `docs/operations/runbooks.md#a-disk-is-full`, if the binary
/// contains its page.
pub(crate) fn url(target: &str) -> Option<String> {
    let (path, anchor) = target.split_at(target.find('#').unwrap_or(target.len()));
    manual::page(path).map(|_| link("/manual", &[("page", path)]) + anchor)
}

pub(crate) fn page(cx: &Context) -> Result<Page> {
    let path = Some(cx.params.get("page")).filter(|path| !path.is_empty());
    let path = path.unwrap_or(manual::INDEX);
    let missing =
        || PageError::NotFound("This node does not have that page of the manual.".to_owned());
    let text = manual::page(path).ok_or_else(missing)?;
    let (title, body) = text.split_once('\n').unwrap_or_default();
    let mut renderer = Renderer {
        path,
        events: Parser::new_ext(body, Options::ENABLE_TABLES),
        anchors: &mut manual::headings(body).map(|(_, _, title)| manual::anchor(title)),
    };
    Ok(Page::new(
        title.trim_start_matches("# "),
        html! { article.card.manual { (renderer.children(false)) } },
    ))
}

/// Converts Markdown through `maud`, so that all text is escaped.
struct Renderer<'a> {
    path: &'a str,
    events: Parser<'a>,
    anchors: &'a mut dyn Iterator<Item = String>,
}

impl Renderer<'_> {
    /// Renders the events up to the end of the current element.
    fn children(&mut self, is_table_head: bool) -> Html {
        let mut children = Vec::new();
        loop {
            children.push(match self.events.next() {
                None | Some(Event::End(_)) => return html! { @for child in children { (child) } },
                Some(Event::Start(tag)) => self.element(tag, is_table_head),
                Some(Event::Text(text)) => html! { (text) },
                Some(Event::Code(text)) => html! { code { (text) } },
                Some(_) => html! { " " },
            });
        }
    }

    fn element(&mut self, tag: Tag<'_>, is_table_head: bool) -> Html {
        let inner = self.children(tag == Tag::TableHead);
        html! { @match tag {
            Tag::Paragraph => p { (inner) },
            Tag::Heading { level: HeadingLevel::H2, .. } => h2 id=[self.anchors.next()] { (inner) },
            Tag::Heading { .. } => h3 id=[self.anchors.next()] { (inner) },
            Tag::CodeBlock(_) => pre tabindex="0" { (inner) },
            Tag::List(Some(start)) => ol start=(start) { (inner) },
            Tag::List(None) => ul { (inner) },
            Tag::Item => li { (inner) },
            Tag::Table(_) => div.scroll tabindex="0" { table { (inner) } },
            Tag::TableHead => thead { tr { (inner) } },
            Tag::TableRow => tr { (inner) },
            Tag::TableCell if is_table_head => th scope="col" { (inner) },
            Tag::TableCell => td.wrap { (inner) },
            Tag::Emphasis => em { (inner) },
            Tag::Strong => strong { (inner) },
            Tag::Link { dest_url, .. } => @match url(&resolve(self.path, &dest_url)) {
                Some(target) => a href=(target) { (inner) },
                None => (inner),
            },
            _ => (inner),
        } }
    }
}

/// Returns the path in the repository to which a relative link on the page `from` leads.
fn resolve(from: &str, target: &str) -> String {
    if target.starts_with('#') {
        return format!("{from}{target}");
    }
    let mut steps = Vec::from_iter(from.split('/'));
    steps.pop();
    for step in target.split('/') {
        match step {
            ".." => drop(steps.pop()),
            step => steps.push(step),
        }
    }
    steps.join("/")
}
