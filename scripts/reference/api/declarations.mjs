// Turns a declaration's syntax tree into plain data: its signature, doc comment, members, and the
// types that it names.
import { SyntaxKind } from 'typescript/unstable/ast';
import { ModifierFlags, SymbolFlags } from 'typescript/unstable/sync';
import { isInternal } from './internal.mjs';

const HIDDEN = ModifierFlags.Private | ModifierFlags.Protected;

export class Declarations {
  #program;
  #checker;

  constructor(program, checker) {
    this.#program = program;
    this.#checker = checker;
  }

  /**
   * Returns `{ signature, doc, members, own, uses }`, and each member has the same form. `own` has
   * the types that the signature names, and `uses` adds those of the members.
   */
  describe(symbol, isTypeOnly) {
    const nodes = symbol.declarations.map((handle) => handle.resolve());
    const [node] = nodes;
    if (nodes.length > 1) throw new Error(`${symbol.name}: the reference cannot show overloads`);
    switch (node.kind) {
      case SyntaxKind.InterfaceDeclaration:
        return this.#object('interface', node, node.members);
      case SyntaxKind.ClassDeclaration: {
        // A class that is exported only as a type cannot be constructed.
        const isUsable = ({ kind }) => !(isTypeOnly && kind === SyntaxKind.Constructor);
        return this.#object('class', node, node.members.filter(isUsable));
      }
      case SyntaxKind.VariableDeclaration: {
        const { signature, ...rest } = this.#member(node, '');
        return { ...rest, signature: `const ${signature}`, doc: docOf(node.parent.parent) };
      }
      default: {
        const { text, uses, notes } = this.#print(node);
        const signature = text.replace(/^(?:export |declare )+/, '');
        return item(signature, docOf(node) || notes.join('\n\n'), uses);
      }
    }
  }

  #object(keyword, node, members) {
    const name = node.name.text;
    const parameters = (node.typeParameters ?? []).map((each) => this.#print(each));
    const bases = (node.heritageClauses ?? [])
      .filter(({ token }) => token === SyntaxKind.ExtendsKeyword)
      .flatMap(({ types }) => [...types])
      .filter(({ expression }) => !isInternal(expression.text))
      .map((each) => this.#print(each));
    const list = (before, parts, after) =>
      parts.length === 0 ? '' : `${before}${parts.map(({ text }) => text).join(', ')}${after}`;
    return item(
      `${keyword} ${name}${list('<', parameters, '>')}${list(' extends ', bases, '')}`,
      docOf(node),
      [...parameters, ...bases].flatMap(({ uses }) => uses),
      this.#members(name, members),
    );
  }

  #members(owner, members) {
    return members
      .filter(({ name }) => name?.kind !== SyntaxKind.PrivateIdentifier)
      .filter(({ modifierFlags }) => (modifierFlags & HIDDEN) === 0)
      .filter(({ name }) => !isInternal(`${owner}.${name?.text}`))
      .map((member) => this.#member(member, owner));
  }

  #member(node, owner) {
    const { name, type } = node;
    const isProperty = node.parameters === undefined;
    if (isProperty && type?.kind === SyntaxKind.TypeQuery) {
      // `faultPlan: typeof faultPlan` stands for a declaration that the user cannot see.
      const target = this.describe(this.#symbolAt(type.exprName), false);
      const signature = target.signature.replace(/^(?:function|const) \w+/, name.text);
      return { ...target, signature, doc: docOf(node) || target.doc };
    }
    if (isProperty && type?.kind === SyntaxKind.TypeLiteral) {
      const members = this.#members(`${owner}.${name.text}`, type.members);
      const head = node.getSourceFile().text.slice(node.getStart(), type.getStart());
      const isNamespace = node.kind === SyntaxKind.VariableDeclaration;
      if (isNamespace || members.some(({ doc }) => doc !== ''))
        return item(`${head}{ … }`, docOf(node), [], members);
    }
    const { text, uses, notes } = this.#print(node);
    const explained = fieldsWithin(node).filter((field) => docOf(field) !== '');
    return item(
      text,
      [docOf(node), ...notes].join(' ').trim(),
      uses,
      this.#members(owner, explained),
    );
  }

  /**
   * Returns the text of `node` and the types that it names. A type that is derived from a constant,
   * such as `(typeof CIPHERS)[number]`, is spelled out, and `notes` has the constant's comment.
   */
  #print(node) {
    const source = node.getSourceFile().text;
    const printed = { text: '', uses: [], notes: [] };
    let from = node.getStart();
    const visit = (child) => {
      const constant = constantBehind(child);
      if (constant !== null) {
        printed.text += source.slice(from, child.getStart()) + this.#spellOut(child);
        from = child.end;
        printed.notes.push(this.describe(this.#symbolAt(constant), false).doc);
        return;
      }
      const name = nameUsedBy(child);
      const symbol = name === null ? undefined : this.#symbolAt(name);
      if (this.#isOurs(symbol) && !isInternal(symbol.name))
        printed.uses.push({ id: symbol.id, name: symbol.name });
      child.forEachChild(visit);
    };
    visit(node);
    printed.text += source.slice(from, node.end);
    return printed;
  }

  #spellOut(node) {
    const type = this.#checker.getTypeFromTypeNode(node);
    const parts = type.isUnionType() ? type.getTypes() : [type];
    return parts.map((part) => this.#checker.typeToString(part).replaceAll('"', "'")).join(' | ');
  }

  #symbolAt(name) {
    const symbol = this.#checker.getSymbolAtLocation(name);
    return symbol?.flags & SymbolFlags.Alias ? this.#checker.getAliasedSymbol(symbol) : symbol;
  }

  #isOurs(symbol) {
    const path = symbol?.declarations[0]?.path;
    if (path === undefined || symbol.flags & SymbolFlags.TypeParameter) return false;
    const file = this.#program.getSourceFile(path);
    const isDefault = this.#program.isSourceFileDefaultLibrary(file);
    return !isDefault && !this.#program.isSourceFileFromExternalLibrary(file);
  }
}

function item(signature, doc, own, members = []) {
  return { signature, doc, members, own, uses: [...own, ...members.flatMap(({ uses }) => uses)] };
}

/** The members of the object types that are written inside `node`. */
function fieldsWithin(node) {
  if (node.kind === SyntaxKind.TypeLiteral) return [...node.members];
  const fields = [];
  node.forEachChild((child) => void fields.push(...fieldsWithin(child)));
  return fields;
}

function nameUsedBy(node) {
  if (node.kind === SyntaxKind.TypeReference) return node.typeName;
  if (node.kind === SyntaxKind.ExpressionWithTypeArguments) return node.expression;
  if (node.kind === SyntaxKind.TypeQuery) return node.exprName;
  return node.kind === SyntaxKind.ImportType ? (node.qualifier ?? null) : null;
}

/** The `X` of `(typeof X)[number]` or `keyof typeof X`, or null. */
function constantBehind(node) {
  let operand = null;
  if (node.kind === SyntaxKind.IndexedAccessType) operand = node.objectType;
  if (node.kind === SyntaxKind.TypeOperator) operand = node.type;
  if (operand?.kind === SyntaxKind.ParenthesizedType) operand = operand.type;
  return operand?.kind === SyntaxKind.TypeQuery ? operand.exprName : null;
}

/** The text of the last doc comment before `node`. */
function docOf(node) {
  const trivia = node.getSourceFile().text.slice(node.pos, node.getStart());
  const comment = [...trivia.matchAll(/\/\*\*([\s\S]*?)\*\//g)].at(-1)?.[1] ?? '';
  return comment.replace(/^ *\* ?/gm, '').trim();
}
